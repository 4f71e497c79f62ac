/** The commands that upgrade, find and delete groups, and that replace their states. */

import type { Command } from 'commander';
import type { GroupName, ListedGroup } from 'zlayer-groups';
import { type Context, EXIT_CODES } from '../context.ts';
import { formatCount, formatTable, paragraphs } from '../format.ts';
import { parseIds, parseNonNegative, parsePositive, parseText, UsageError } from '../options.ts';
import { type GroupsOptions, groupsCommand, loadGroups, withClient } from './connection.ts';
import { formatName } from './format-status.ts';

interface ListOptions extends GroupsOptions {
  readonly kind?: string;
  readonly after?: number;
  readonly limit: number;
}

interface DeleteOptions extends GroupsOptions {
  readonly yes?: boolean;
  readonly force?: boolean;
}

interface ReplaceOptions extends GroupsOptions {
  readonly all?: boolean;
  readonly from?: number;
  readonly to?: number[];
}

/** The largest page that a host serves. */
const PAGE_GROUPS_MAX = 1000;

export function addGroupCommands(program: Command, context: Context): void {
  groupsCommand(program, 'upgrade', '30000 for each call')
    .summary('bring all groups to the active request version')
    .description('Wakes the groups that depend on an earlier release. Afterwards, versions.min can be raised.')
    .option('--rate <count>', 'the most groups to wake per second (default: 50)', parsePositive)
    .action(async (options: GroupsOptions & { rate?: number }) => {
      const report = await withClient(context, options, (client, limit) =>
        client.upgrade({
          ...limit,
          groupsPerSecond: options.rate,
          onProgress: (progress) => context.showProgress({ ...progress, step: 'upgrade', unit: 'groups' }),
        }),
      );
      context.finish(report, () => `upgraded ${formatCount(report.groupCount, 'group')}`);
    });
  groupsCommand(program, 'list')
    .summary('list the groups, the oldest first')
    .description('Lists the groups, the oldest first, with the hosts of their replicas. It wakes none of them.')
    .option('--kind <kind>', 'list only groups of this kind', parseText)
    .option('--after <id>', 'continue after the group with this ID', parseNonNegative)
    .option('--limit <count>', 'the maximum number of groups', parsePositive, PAGE_GROUPS_MAX)
    .action((options: ListOptions) => list(context, options));
  withName(groupsCommand(program, 'locate'))
    .summary('print the addresses of the hosts that have a group')
    .description('Prints one address per line. Fails if the group does not exist.')
    .action((kind: string, key: string, options: GroupsOptions) => locate(context, { kind, key }, options));
  withName(groupsCommand(program, 'delete'))
    .summary('delete a group and its data')
    .description('Asks for confirmation. A later write creates a new, empty group. Fails if the group does not exist.')
    .option('--yes', 'do not ask for confirmation')
    .option('--force', 'delete a group without a quorum, and its last replica; needs the role admin')
    .action((kind: string, key: string, options: DeleteOptions) => deleteGroup(context, { kind, key }, options));
  groupsCommand(program, 'replace-state', '600000 for each group')
    .summary('give the replicas that differ the state of another, after saving their own')
    .description(
      'For the groups that the status lists as diverged. First let all hosts run the same release. Each replica that is replaced first saves its state as a backup in the data directory of its host. If the command is interrupted, repeat it.',
    )
    .argument('[kind]', 'the kind of the group')
    .argument('[key]', 'the key of the group')
    .option('--all', 'handle all groups whose states differ')
    .option('--from <id>', "the host whose state is correct (default: the majority's, if there is one)", parsePositive)
    .option('--to <ids>', 'the hosts that receive it, separated by commas (default: those that differ)', parseIds)
    .action((kind: string | undefined, key: string | undefined, options: ReplaceOptions) =>
      replaceState(context, kind, key, options),
    );
}

async function replaceState(
  context: Context,
  kind: string | undefined,
  key: string | undefined,
  options: ReplaceOptions,
): Promise<void> {
  const { all = false, from, to } = options;
  const group = kind === undefined || key === undefined ? null : { kind, key };
  const isValidSelection = all ? kind === undefined : group !== null;
  if (!isValidSelection) {
    throw new UsageError('pass either a kind and a key, or --all');
  }
  const report = await withClient(context, options, (client, limit) =>
    client.replaceState({ ...limit, group: group ?? 'all', from, to }),
  );
  const lines = [
    ...report.replaced.flatMap(({ from, backups, ...name }) => [
      `${formatName(name)} has the state of host ${from}`,
      ...backups.map(({ host, location }) => `  host ${host} has saved its own as ${location}`),
    ]),
    ...report.failed.map(({ message, ...name }) => `${formatName(name)} failed: ${message}`),
  ];
  const exitCode = report.failed.length > 0 ? EXIT_CODES.failed : EXIT_CODES.ok;
  context.finish(report, () => (lines.length > 0 ? lines : 'no states differ'), exitCode);
}

function withName(command: Command): Command {
  return command.argument('<kind>', 'the kind of the group').argument('<key>', 'the key of the group');
}

async function list(context: Context, options: ListOptions): Promise<void> {
  const { groups, next } = await withClient(context, options, async (client, callOptions) => {
    const listed: ListedGroup[] = [];
    let after: number | null = options.after ?? 0;
    while (after !== null && listed.length < options.limit) {
      const limit = Math.min(PAGE_GROUPS_MAX, options.limit - listed.length);
      const page = await client.list({ ...callOptions, kind: options.kind, after, limit });
      listed.push(...page.groups);
      after = page.next;
    }
    return { groups: listed, next: after };
  });
  context.finish({ groups, next }, () => {
    const rows = groups.map((group) => [String(group.id), formatName(group), group.hosts.join(', ')]);
    const table = rows.length > 0 ? formatTable(rows, ['ID', 'group', 'hosts']) : 'no groups';
    return next === null ? table : paragraphs([table, `For more groups, pass --after ${next}.`]);
  });
}

async function locate(context: Context, name: GroupName, options: GroupsOptions): Promise<void> {
  const addresses = await withClient(context, options, (client, limit) => client.locate(name.kind, name.key, limit));
  if (addresses.length === 0) {
    const { NoGroupError } = await loadGroups();
    throw new NoGroupError(`${formatName(name)} does not exist, or all its replicas are lost`);
  }
  context.finish({ ...name, addresses }, () => addresses);
}

async function deleteGroup(context: Context, name: GroupName, options: DeleteOptions): Promise<void> {
  if (options.yes !== true) {
    if (!context.isInteractive) {
      throw new UsageError('there is no terminal to ask for confirmation: pass --yes');
    }
    const answer = await context.prompt(`Delete ${formatName(name)} and all its data? Type "yes" to continue: `);
    if (answer.trim() !== 'yes') {
      throw new Error('not confirmed; nothing was deleted');
    }
  }
  const force = options.force === true;
  const wasDeleted = await withClient(context, options, (client, limit) =>
    client.delete(name.kind, name.key, { ...limit, force }),
  );
  if (!wasDeleted) {
    const { NoGroupError } = await loadGroups();
    throw new NoGroupError(`${formatName(name)} does not exist`);
  }
  context.finish(name, () => `${formatName(name)} was deleted`);
}
