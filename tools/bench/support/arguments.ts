/** The command line of the benchmark. */
import { decimal, flag, integer, readArguments, several, text, words } from '../../shared/arguments.ts';
import type { ScenarioSettings } from './scenario.ts';

export interface BenchArguments extends ScenarioSettings {
  /** Scenarios to run; empty for the usual ones. */
  readonly only: readonly string[];
  readonly jsonPath: string;
  /** Write and sum up a CPU profile of each process. */
  readonly isProfiled: boolean;
}

export const HELP: string = `npm run bench -- [SCENARIO...] [options]

  SCENARIO        measure only these (also: --only NAME); default: all but overload, which takes an hour, and peers
  --peers         beside etcd and, where Go is installed, hashicorp/raft
  --case TEXT     only the cases of overload or peers with this in their name; may be given several times
  --seconds N     how long each load lasts
  --repeats N     measure each figure N times (default 5, with --quick 2)
  --in-flight N   leave the other levels of load out; may be given several times
  --quick         measure less of everything, to see that it runs
  --json FILE     where the results go (default .bench/results.json)
  --profile       write a CPU profile of each process to .bench/profiles and list what took longest
  --help          this text and the scenarios`;

/** @throws UsageError when an argument is unknown or makes no sense */
export function parseArguments(given: readonly string[]): BenchArguments {
  const { only, repeats, quick, json, profile, ...values } = readArguments(given, {
    names: words,
    only: several(text('')),
    peers: flag,
    case: several(text('')),
    seconds: decimal({ min: 0.1 }, null),
    repeats: integer({ min: 1 }, null),
    'in-flight': several(integer({ min: 1 }, 1)),
    quick: flag,
    json: text('.bench/results.json'),
    profile: flag,
  });
  const named = [...values.names, ...only];
  return {
    only: named.length === 0 && values.peers ? ['peers'] : named,
    cases: values.case,
    seconds: values.seconds,
    hasPeers: values.peers,
    isQuick: quick,
    repeats: repeats ?? (quick ? 2 : 5),
    inFlight: values['in-flight'],
    jsonPath: json,
    isProfiled: profile,
  };
}
