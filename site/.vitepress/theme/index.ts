import { inBrowser, type Theme } from 'vitepress';
import DefaultTheme from 'vitepress/theme';
import { defineAsyncComponent } from 'vue';
import { openPicturesOnClick } from './pictures.ts';
import './style.css';

// biome-ignore lint/style/noDefaultExport: VitePress loads the default export.
export default {
  extends: DefaultTheme,
  enhanceApp({ app }) {
    // Only the playground's page loads the algorithm.
    const load = async () => (await import('../../playground/view.tsx')).Playground;
    app.component('Playground', defineAsyncComponent(load));
    if (inBrowser) {
      openPicturesOnClick();
    }
  },
} satisfies Theme;
