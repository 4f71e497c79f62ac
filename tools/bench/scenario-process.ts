/** The child process in which one scenario runs. */
import { notifyParent, serveRpc } from '../shared/rpc.ts';
import { findScenario } from './scenarios.ts';
import type { ScenarioMethods } from './support/scenario.ts';

serveRpc<ScenarioMethods>({
  async measure({ name, ...settings }) {
    for await (const figure of findScenario(name).measure(settings)) {
      notifyParent(figure);
    }
    return null;
  },
});
