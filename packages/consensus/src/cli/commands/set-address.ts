/** `set-address`: a stopped node learns where another one is now. */
import { setAddress } from '../../offline/set-address.ts';
import { checkAddress } from '../arguments.ts';
import { type Call, type Command, EXIT_CODES } from '../command.ts';

export const setAddressCommand: Command = {
  name: 'set-address',
  summary: 'tell a stopped node where a member is that moved',
  usage: ['[options] DIRECTORY --member ID --address HOST:PORT'],
  about: [
    'For when all members moved and their programs have no list of the new addresses. One other member that a node finds is enough: each tells where it is itself, and the next leader notes it in the log.',
    'Writes the address beside the log, which stays as it is. The node that answers there must have the store of that member: a wrong address does no harm.',
  ],
  options: [
    { name: 'member', value: 'ID', text: 'who moved: not the node of this directory' },
    { name: 'address', value: 'HOST:PORT', text: 'where it is now' },
  ],
  run,
};

async function run({ args, work, print }: Call): Promise<number> {
  const directory = args.only('the data directory');
  args.required('member', 'the id of the member that moved');
  const member = args.integer('member', 1) ?? 1;
  const address = checkAddress(args.required('address', 'where the member is now'));
  const report = await setAddress({ directory, member, address, ...work });
  print(
    report,
    () => `${report.directory}: node ${member} will be looked for at ${address}, besides ${report.loggedAddress}`,
  );
  return EXIT_CODES.ok;
}
