/** Text that contains commands or addresses, whose form depends on how the browser has reached the node. */
import { createContext } from 'preact';
import { useContext } from 'preact/hooks';
import { completeCommand, linkTo, type Site } from './site.ts';

export const SiteContext = createContext<Site>({ page: location, address: '', isTls: false, hasToken: false });

/** Shows a message. Its parts between backticks become commands that can be copied. */
export function Prose({ text }: { readonly text: string }) {
  const site = useContext(SiteContext);
  const parts = text.split(/`([^`]+)`/);
  return (
    <>{parts.map((part, at) => (at % 2 === 0 ? part : <CommandLine key={at} text={completeCommand(site, part)} />))}</>
  );
}

/** Shows a command. Each word is a box, so that a line does not break at the hyphens of a flag. */
export function CommandLine({ text }: { readonly text: string }) {
  return <kbd>{text.split(/( )/).map((word, at) => (word === ' ' ? word : <span key={at}>{word}</span>))}</kbd>;
}

export function Reason({ code, message }: { readonly code: string; readonly message: string }) {
  return (
    <p class="reason">
      <code>{code}</code> <Prose text={message} />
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
