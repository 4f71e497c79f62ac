/** Text that contains commands or addresses, whose form depends on how the browser has reached the node. */
import { createContext } from 'preact';
import { useContext } from 'preact/hooks';
import { partsOf } from './advice.ts';
import { completeCommand, lackOf, linkTo, type Site } from './site.ts';

export const SiteContext = createContext<Site>({
  page: location,
  address: '',
  isTls: false,
  hasToken: false,
  role: null,
});

/** Shows advice (see `advice.ts`), with commands that can be copied. */
export function Prose({ text }: { readonly text: string }) {
  const site = useContext(SiteContext);
  const shown = partsOf(text).map((part, at) =>
    part.isCommand ? <CommandLine key={at} text={completeCommand(site, part.text)} /> : part.text,
  );
  return <>{shown}</>;
}

/**
 * Shows a command, and what the viewer lacks to run it. Each word is a box, so that a line does not break at the hyphens of
 * a flag.
 */
export function CommandLine({ text }: { readonly text: string }) {
  const lack = lackOf(useContext(SiteContext), text);
  return (
    <>
      <kbd>{text.split(/( )/).map((word, at) => (word === ' ' ? word : <span key={at}>{word}</span>))}</kbd>
      {lack !== null && ` (${lack})`}
    </>
  );
}

export function Reason({ code, advice }: { readonly code: string; readonly advice: string }) {
  return (
    <p class="reason">
      <code>{code}</code> <Prose text={advice} />
    </p>
  );
}

/** Shows a member's address, as a link to its dashboard if that is known to work. */
export function Address({ address }: { readonly address: string }) {
  const href = linkTo(useContext(SiteContext), address);
  return href === null ? (
    <span class="address quiet">{address}</span>
  ) : (
    <a class="address" href={href}>
      {address}
    </a>
  );
}
