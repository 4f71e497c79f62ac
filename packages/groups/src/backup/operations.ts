/** Connects the operations of backup and restore to the components of a host. */

import type { Deadline } from 'zlayer-consensus/internal';
import type { HostParts } from '../host-parts.ts';
import { type ArgumentsOf, type BackupOperations, checkArguments, type ResultOf } from './protocol.ts';
import { readNames, readSnapshot } from './snapshot-source.ts';

interface AdminOperation<Name extends keyof BackupOperations> {
  readonly role: 'admin';
  readonly run: (parts: HostParts, args: ArgumentsOf<Name>, deadline: Deadline) => ResultOf<Name>;
}

function checked<Name extends keyof BackupOperations>(
  name: Name,
  run: AdminOperation<Name>['run'],
): AdminOperation<Name> {
  return {
    role: 'admin',
    run: async (parts, given, deadline) => await run(parts, checkArguments(name, given), deadline),
  };
}

export const BACKUP_OPERATIONS: { readonly [Name in keyof BackupOperations]: AdminOperation<Name> } = {
  'read-names': checked('read-names', ({ catalogue }, args, deadline) => readNames(catalogue, args, deadline)),
  'read-snapshot': checked('read-snapshot', readSnapshot),
  'begin-restore': checked('begin-restore', ({ restores, checkClientName }, args, deadline) => {
    checkClientName(args);
    return restores.begin(args, deadline);
  }),
  'write-restore': checked('write-restore', ({ restores }, args, deadline) => restores.write(args, deadline)),
  'finish-restore': checked('finish-restore', ({ restores }, args, deadline) => restores.finish(args, deadline)),
};
