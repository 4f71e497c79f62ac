/**
 * Looks up each name only once at a time. The system looks up two names at once for a whole process, and a DNS server
 * that is silent holds each of them for up to a minute: tries to reach a peer would pile up there, and all else that the
 * application wants to reach would wait behind them.
 */
import { lookup } from 'node:dns';
import type { LookupFunction } from 'node:net';

type Answer = Parameters<LookupFunction>[2];

/** The callers that wait for an answer, by question. */
const waiting = new Map<string, Answer[]>();

/** For `lookup` of `net.connect`. */
export const lookUpOnce: LookupFunction = (hostname, options, onAnswer) => {
  const question = JSON.stringify([hostname, options]);
  const others = waiting.get(question);
  if (others !== undefined) {
    others.push(onAnswer);
    return;
  }
  const all = [onAnswer];
  waiting.set(question, all);
  lookup(hostname, options, (...answer) => {
    waiting.delete(question);
    for (const tell of all) {
      tell(...answer);
    }
  });
};
