// Settings of the tests, from the environment.

import { existsSync } from 'node:fs';
import { join, resolve } from 'node:path';

const { env } = process;
const CHECKOUT = resolve(import.meta.dirname, '../../..');

/** Time within which any one condition must hold. */
export const PATIENCE_MS = Number(env.PAGE_PATIENCE_MS ?? 30_000);

export const PROGRAM = resolve(CHECKOUT, env.TRIREME ?? 'target/release/trireme');
/** Folder for the cluster's data, screenshots and figures. */
export const RESULTS = resolve(CHECKOUT, env.PAGE_RESULTS ?? 'target/page');
export const SCREENSHOTS = resolve(CHECKOUT, env.PAGE_SCREENSHOTS ?? join(RESULTS, 'screenshots'));
/** A build of the page that replaces the one in the program. */
export const DIST = env.PAGE_DIST && resolve(CHECKOUT, env.PAGE_DIST);
/** The cluster stays after the tests, and the next run uses it. */
export const KEEPS_CLUSTER = !!env.PAGE_KEEP;
export const IS_BENCH = !!env.PAGE_BENCH;

export const SERVERS = Number(env.PAGE_SERVERS ?? 3);
export const BASE_PORT = Number(env.PAGE_PORT ?? 26443);
export const NODES = Number(env.PAGE_NODES ?? (IS_BENCH ? 5000 : 48));
export const PODS = Number(env.PAGE_PODS ?? (IS_BENCH ? 50_000 : 300));
export const CHANGES_PER_SECOND = Number(env.PAGE_CHANGES ?? (IS_BENCH ? 2000 : 20));

/** Finds a program in `PATH`. */
export function which(name: string): string {
  const found = env.PATH?.split(':')
    .map((folder) => join(folder, name))
    .find(existsSync);
  if (!found) throw new Error(`${name} is not installed; ./x page installs it`);
  return found;
}
