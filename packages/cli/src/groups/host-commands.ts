/** The commands that show, add and remove the hosts of a cluster. */

import type { Command } from 'commander';
import { ADD_TIMEOUT_MS, addMember } from '../add-member.ts';
import { ClusterClient } from '../cluster-client.ts';
import { type Context, EXIT_CODES } from '../context.ts';
import { formatCount, paragraphs } from '../format.ts';
import { formatReasons, needsOperator, reasonsOf } from '../health-reasons.ts';
import { parseAddress, parsePositive } from '../options.ts';
import { type GroupsOptions, groupsCommand, withClient } from './connection.ts';
import { formatStatus } from './format-status.ts';

interface HostOptions extends GroupsOptions {
  readonly id: number;
}

export function addHostCommands(program: Command, context: Context): void {
  groupsCommand(program, 'status')
    .summary('show the hosts, and the largest, busiest and unhealthy groups')
    .description('Works with any host, also without a quorum. It wakes no group.')
    .option('--check', 'exit with 1 unless the cluster is healthy, and no host has a health warning')
    .action((options: GroupsOptions & { check?: boolean }) => showStatus(context, options));
  withId(groupsCommand(program, 'add', String(ADD_TIMEOUT_MS)))
    .summary('add a host')
    .description('The host must be running with an empty directory. Its share of the replicas then moves to it.')
    .requiredOption('--address <host:port>', 'the address at which other hosts reach it', parseAddress)
    .action(async (options: HostOptions & { address: string }) => {
      const client = await ClusterClient.open(options, context.signal);
      await addMember(context, client, { ...options, role: 'learner' });
      finish(context, `host ${options.id} was added`);
    });
  withId(groupsCommand(program, 'drain', 'none'))
    .summary('move all replicas off a host')
    .description(
      'The host may be running or not. It takes no new replicas from then on. The moves continue if the command is interrupted or times out. It fails if only groups without a quorum can be left.',
    )
    .action(async (options: HostOptions) => {
      await drain(context, options);
      finish(context, `host ${options.id} has no replicas`);
    });
  withId(groupsCommand(program, 'undrain'))
    .summary('let a host take replicas again')
    .description('Ends a drain. The share of the host then moves back to it.')
    .action(async (options: HostOptions) => {
      await withClient(context, options, (client, limit) => client.undrain(options.id, limit));
      finish(context, `host ${options.id} takes replicas again`);
    });
  withId(groupsCommand(program, 'remove', 'none'))
    .summary('drain a host, and remove it from the cluster')
    .description('The host may be running or not. Stop it afterwards. To replace a host, add the new one first.')
    .option('--no-drain', 'remove it at once; a group that then has no quorum must be restored')
    .action(async (options: HostOptions & { drain: boolean }) => {
      if (options.drain) {
        await drain(context, options);
      }
      // Every host is a member of the catalogue, the Raft group that lists the groups.
      const client = await ClusterClient.open(options, context.signal);
      await client.runAction('removeMember', { id: options.id }, options.timeoutMs);
      finish(context, `host ${options.id} was removed`);
    });
}

async function showStatus(context: Context, options: GroupsOptions & { check?: boolean }): Promise<void> {
  // Every host sends its health reasons to the leader of the catalogue.
  const catalogueClient = await ClusterClient.open(options, context.signal);
  const catalogue = await catalogueClient.relayedStatus(options.timeoutMs);
  const status = await withClient(context, options, (client, limit) => client.status(limit));
  const knowsAllReasons = catalogue.leader?.id === catalogue.nodeId;
  const isHealthy = status.health === 'healthy' && knowsAllReasons && !needsOperator(catalogue);
  const notes = knowsAllReasons ? [] : ["The other hosts' health warnings are unknown without the catalogue's leader."];
  const hasFailed = options.check === true && !isHealthy;
  const { clusterVersion } = catalogue;
  context.finish(
    { ...status, clusterVersion, reasons: reasonsOf(catalogue) },
    () =>
      paragraphs([formatStatus(status), `cluster version ${clusterVersion}`, ...formatReasons(catalogue), ...notes]),
    hasFailed ? EXIT_CODES.failed : EXIT_CODES.ok,
  );
}

function withId(command: Command): Command {
  return command.requiredOption('--id <id>', 'the ID of the host', parsePositive);
}

function finish(context: Context, done: string): void {
  context.finish({ done }, () => done);
}

async function drain(context: Context, options: HostOptions): Promise<void> {
  let shownCount = 0;
  let shownProblem: string | null = null;
  const onProgress = (count: number, problem: string | null): void => {
    if (count !== shownCount && count > 0) {
      context.note(`host ${options.id} has ${formatCount(count, 'replica')} left`);
    }
    shownCount = count;
    if (problem !== null && problem !== shownProblem) {
      context.note(problem);
      shownProblem = problem;
    }
  };
  await withClient(context, options, (client, { timeoutMs }) =>
    client.drain(options.id, { signal: context.signal, timeoutMs, onProgress }),
  );
}
