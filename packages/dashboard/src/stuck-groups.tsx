/** The groups whose timers or effects need an operator, each with the commands that show its errors. */
import { useContext } from 'preact/hooks';
import type { HostStatus, StuckGroup } from 'zlayer-groups';
import { describeShare, plural } from './format.ts';
import { CommandLine, SiteContext } from './prose.tsx';
import { completeCommand } from './site.ts';

const BLOCKED = {
  'handler-missing': 'a handler is missing',
  'migration-failed': 'its migration has failed',
  'max-bytes': 'it has reached maxBytes',
  held: 'a restore has held its timers and effects',
};

/** Matches the words that a shell and the command line take literally. */
const PLAIN_WORD = /^\w[\w.@:/-]*$/;

interface StuckGroupsProps {
  readonly groups: readonly StuckGroup[];
  /** The number of such groups, which may exceed those that are listed. */
  readonly count: number;
  readonly hosts: readonly HostStatus[];
}

export function StuckGroups({ groups, count, hosts }: StuckGroupsProps) {
  return (
    <section aria-labelledby="stuck">
      <h2 id="stuck">Stuck timers and effects</h2>
      <div class="scroll stuck">
        {groups.map((group) => (
          <Stuck key={`${group.kind}/${group.key}`} group={group} hosts={hosts} />
        ))}
      </div>
      {count > groups.length && <small>{describeShare(groups.length, count)}</small>}
    </section>
  );
}

function Stuck({ group, hosts }: Pick<StuckGroupsProps, 'hosts'> & { readonly group: StuckGroup }) {
  const site = useContext(SiteContext);
  const { kind, key, deadLetterCount, blockedBy, failingTimer = null } = group;
  // Only a host that has a replica can serve these commands.
  const addresses = hosts
    .filter(({ id, isReachable }) => isReachable && group.hosts.includes(id))
    .map((h) => h.address);
  const address = addresses.includes(site.address) ? site.address : (addresses[0] ?? 'HOST');
  const name = `${PLAIN_WORD.test(kind) ? kind : 'KIND'} ${PLAIN_WORD.test(key) ? key : 'KEY'}`;
  const problems = [
    failingTimer !== null && { text: `the timer '${failingTimer}' cannot fire`, command: 'timers' },
    deadLetterCount > 0 && { text: plural(deadLetterCount, 'dead letter'), command: 'dead-letters' },
    blockedBy !== null && { text: BLOCKED[blockedBy], command: 'effects' },
  ].filter((problem) => problem !== false);
  return problems.map(({ text, command }) => (
    <p key={command} class="reason">
      <strong>
        {kind}/<bdi>{key}</bdi>
      </strong>
      : {text}. <CommandLine text={completeCommand(site, `zlayer-consensus ${command} list ${name}`, address)} />
    </p>
  ));
}
