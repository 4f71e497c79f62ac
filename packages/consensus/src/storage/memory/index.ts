/**
 * Stores and a state machine that live as long as their objects.
 *
 * @module zlayer-consensus/storage/memory
 */
export type { ApplyContext, Synchronous } from '../../ports/apply-function.ts';
export { MemStateMachine, type MemStateMachineOptions } from './mem-state-machine.ts';
export { MemLogStore, MemSnapshotStore, MemStorage } from './mem-storage.ts';
