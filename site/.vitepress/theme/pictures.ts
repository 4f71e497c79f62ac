/** Opens a picture or a diagram at its full size, above the page. A click or Escape closes it. */
export function openPicturesOnClick(): void {
  document.addEventListener('click', ({ target }) => {
    const picture = target instanceof Element ? target.closest('button.picture')?.firstElementChild : null;
    if (picture) {
      open(picture);
    }
  });
}

function open(picture: Element): void {
  const dialog = document.createElement('dialog');
  dialog.className = 'picture';
  dialog.ariaLabel = picture.getAttribute('alt') ?? 'Diagram';
  const close = Object.assign(document.createElement('button'), { textContent: '×', ariaLabel: 'Close' });
  dialog.append(close, picture.cloneNode(true));
  dialog.addEventListener('click', () => dialog.close());
  dialog.addEventListener('close', () => dialog.remove());
  // The browser's Back button changes the page below.
  addEventListener('popstate', () => dialog.close(), { once: true });
  document.body.append(dialog);
  dialog.showModal();
}
