/** Runs one member in a child process, through the `zlayer-etcd` command. */
import { NodeProcess } from '../../../../test/support/node-process.ts';
import { OWN_PROGRAM } from './cluster.ts';

export class EtcdProcess extends NodeProcess {
  /** The client address. */
  address = '';

  /** Resolves when the member is ready. */
  static async start(flags: readonly string[]): Promise<EtcdProcess> {
    const member = new EtcdProcess(null, flags, { command: OWN_PROGRAM });
    [, member.address = ''] = await member.whenPrinted(/^ready to serve client.*? at (\S+)\s/m);
    return member;
  }
}
