// Keeps a stream open: reconnects with backoff and reports the state of the connection.

import { connection } from './connection.svelte';
import { ApiError } from './http';

export const RETRY_MIN_MS = 200;
export const RETRY_MAX_MS = 3000;

/** Ends a stream. Return it from an `$effect`. */
export type Stop = () => void;

/** Tells whether the same request can succeed later. */
function isTransient(error: unknown): boolean {
  return !(error instanceof ApiError) || error.code === 0 || error.code === 429 || error.code >= 500;
}

/** Resolves after a time, or as soon as `signal` aborts. */
export function pause(ms: number, signal: AbortSignal): Promise<unknown> {
  return new Promise<void>((resolve) => {
    const done = () => {
      clearTimeout(timer);
      signal.removeEventListener('abort', done);
      resolve();
    };
    const timer = setTimeout(done, signal.aborted ? 0 : ms);
    signal.addEventListener('abort', done);
  });
}

/**
 * Runs `attempt` again whenever it ends, until it is stopped or fails for good (403, 404 and the like).
 * `attempt` calls `connected` once the server has answered.
 *
 * A hidden tab aborts its attempt and starts another when it is shown. HTTP/1.1 allows six connections for all tabs.
 */
export function resume(
  attempt: (signal: AbortSignal, connected: () => void) => Promise<void>,
  failed: (error: ApiError) => void,
): Stop {
  let stopped = false;
  let current = new AbortController();
  let broken = false;
  let delayMs = RETRY_MIN_MS;
  const interrupt = () => current.abort();
  const setBroken = (now: boolean) => {
    if (now !== broken) connection.count(now ? 1 : -1);
    broken = now;
  };
  const connected = () => {
    delayMs = RETRY_MIN_MS;
    setBroken(false);
  };
  // The microtask keeps the state that `attempt` reads out of the calling effect's dependencies.
  queueMicrotask(async () => {
    document.addEventListener('visibilitychange', interrupt);
    while (!stopped) {
      const { signal } = (current = new AbortController());
      try {
        if (!document.hidden) await attempt(signal, connected);
      } catch (error) {
        if (signal.aborted) continue;
        if (!isTransient(error)) {
          failed(error as ApiError);
          break;
        }
        setBroken(true);
      }
      await pause(delayMs * (1 + Math.random() / 4), signal);
      delayMs = Math.min(delayMs * 2, RETRY_MAX_MS);
    }
    document.removeEventListener('visibilitychange', interrupt);
    setBroken(false);
  });
  return () => {
    stopped = true;
    interrupt();
  };
}

/** The latest answer, or the reason why there is none. Both are undefined until the server responds. */
export interface Loaded<T> {
  value?: T;
  error?: ApiError;
}

/** Asks again and again, with a pause after each answer. For answers that no watch provides. */
export function poll<T>(ask: (signal: AbortSignal) => Promise<T>, pauseMs: number, changed: (now: Loaded<T>) => void) {
  return resume(
    async (signal, connected) => {
      const value = await ask(signal);
      connected();
      if (!signal.aborted) changed({ value });
      await pause(pauseMs, signal);
    },
    (error) => changed({ error }),
  );
}

/** Returns a function that schedules `paint` for the next frame. Any number of calls before that frame paint once. */
export function oncePerFrame(paint: () => void): () => void {
  let scheduled = false;
  return () => {
    if (scheduled) return;
    scheduled = true;
    requestAnimationFrame(() => {
      scheduled = false;
      paint();
    });
  };
}
