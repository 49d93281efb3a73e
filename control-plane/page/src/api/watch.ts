// Lists a collection and follows its changes.

import { ApiError, lines, request, send, type Query } from './http';
import type { ApiObject } from './objects';
import { oncePerFrame, pause, resume, type Stop } from './resume';

/** Asks for the columns that kubectl shows. Each item is then `{ metadata, cells }`. */
export const TABLE = 'application/json;as=Table;v=v1;g=meta.k8s.io';

/** A collection that is longer than its `limit` is read again after this time. A watch would send all its changes. */
export const LONG_LIST_REFRESH_MS = 10_000;
/** Size of the further pages that a search in a long collection reads. */
export const SEARCH_PAGE_ITEMS = 2000;

export interface Column {
  name: string;
  type: string;
  format: string;
  description: string;
  priority: number;
}

/** The current items, or the reason why there are none. `items` is undefined until the first list arrives. */
export interface Watched<T> {
  items?: T[];
  columns?: Column[];
  /** The collection is longer than the query's `limit`, so it is not live. */
  long?: boolean;
  /** Items are left out. */
  partial?: boolean;
  error?: ApiError;
}

export interface WatchOptions {
  accept?: string;
  /** Selects the items of a long collection. The list continues until `limit` items match. */
  search?: (item: ApiObject) => boolean;
  /** Receives the last state of each deleted object. */
  deleted?: (item: ApiObject) => void;
}

/** Identifies an object in its collection. Computed objects have no uid. */
export function keyOf({ metadata }: ApiObject): string {
  return `${metadata.namespace}/${metadata.name}`;
}

function rowsOf(table: ApiObject): ApiObject[] {
  return (table.rows ?? []).map(({ object, cells }: ApiObject) => ({ metadata: object.metadata, cells }));
}

/** Yields the events of a watch. Throws if the server ends it with an error. */
export async function* watchEvents(response: Response): AsyncGenerator<{ type: string; object: ApiObject }> {
  for await (const batch of lines(response)) {
    for (const line of batch) {
      const event = JSON.parse(line);
      if (event.type === 'ERROR') throw new ApiError(event.object.code, event.object.message, event.object);
      yield event;
    }
  }
}

/**
 * Calls `changed` with all objects of a collection, at most once a frame. The watch resumes from its last revision
 * after a break, and lists again if that revision is compacted.
 */
export function watch(
  path: string,
  query: Query,
  changed: (now: Watched<ApiObject>) => void,
  { accept, search, deleted }: WatchOptions = {},
): Stop {
  let objects = new Map<string, ApiObject>();
  let shape: Watched<ApiObject> = {};
  let revision = '';
  let stopped = false;
  const publish = oncePerFrame(() => stopped || changed({ ...shape, items: [...objects.values()] }));

  async function list(signal: AbortSignal) {
    const found = new Map<string, ApiObject>();
    let page = await request<any>(path, { query, accept, signal });
    const long = !!page.metadata.continue;
    const columns = page.columnDefinitions;
    for (;;) {
      for (const item of accept === TABLE ? rowsOf(page) : (page.items ?? [])) {
        if (!long || !search || search(item)) found.set(keyOf(item), item);
      }
      if (!search || !page.metadata.continue || found.size >= Number(query.limit)) break;
      const next = { ...query, limit: SEARCH_PAGE_ITEMS, continue: page.metadata.continue };
      page = await request(path, { query: next, accept, signal });
    }
    objects = found;
    shape = { columns, long, partial: !!page.metadata.continue };
    revision = long ? '' : page.metadata.resourceVersion;
    publish();
  }

  async function follow(signal: AbortSignal, connected: () => void) {
    const watching = { ...query, limit: undefined, watch: true, allowWatchBookmarks: true, resourceVersion: revision };
    const response = await send(path, { query: watching, accept, signal });
    connected();
    for await (const { type, object } of watchEvents(response)) {
      revision = object.metadata.resourceVersion;
      if (type === 'BOOKMARK') continue;
      for (const item of accept === TABLE ? rowsOf(object) : [object]) {
        if (type === 'DELETED') {
          objects.delete(keyOf(item));
          deleted?.(item);
        } else {
          objects.set(keyOf(item), item);
        }
      }
      publish();
      // The collection has grown past its limit.
      if (objects.size > 2 * Number(query.limit)) return void (revision = '');
    }
  }

  const stop = resume(
    async (signal, connected) => {
      let began = false;
      const begin = () => {
        began = true;
        connected();
      };
      try {
        if (!revision) await list(signal);
        if (revision) return await follow(signal, begin);
      } catch (error) {
        const code = error instanceof ApiError && error.code;
        // A new list tells at once what the caller may still see.
        const lostRights = began && (code === 401 || code === 403);
        const mayOnlyList = !began && revision && (code === 403 || code === 405);
        if (code !== 410 && !lostRights && !mayOnlyList) throw error;
        revision = '';
        if (!mayOnlyList) return;
      }
      connected();
      await pause(LONG_LIST_REFRESH_MS, signal);
    },
    (error) => {
      stopped = true;
      changed({ error });
    },
  );
  return () => {
    stopped = true;
    stop();
  };
}
