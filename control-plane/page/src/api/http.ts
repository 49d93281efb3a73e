// Requests to the API server. The session cookie carries the caller's identity; the page has no rights of its own.

import { connection } from './connection.svelte';
import { keyHeaders } from './session';

/** A response with an error status. `status` is the `Status` object of the body, if it had one. */
export class ApiError extends Error {
  constructor(
    readonly code: number,
    message: string,
    readonly status?: Status,
  ) {
    super(message);
  }
}

export interface Status {
  code?: number;
  reason?: string;
  message?: string;
  details?: { causes?: { field?: string; message?: string; reason?: string }[] };
}

export interface Options {
  method?: string;
  /** A string or a `Blob` is sent as it is, anything else as JSON. */
  body?: unknown;
  contentType?: string;
  accept?: string;
  query?: Query;
  signal?: AbortSignal;
}

export type Query = Record<string, string | number | boolean | undefined>;

export const MERGE_PATCH = 'application/merge-patch+json';
export const JSON_PATCH = 'application/json-patch+json';
export const FIELD_MANAGER = 'trireme-page';

/** Appends the parameters that are neither undefined nor empty. */
export function withQuery(path: string, query: Query = {}): string {
  const pairs = Object.entries(query).filter(([, value]) => value !== undefined && value !== '');
  return pairs.length ? `${path}?${new URLSearchParams(pairs as string[][])}` : path;
}

/** Time after which a prefetched response is too old to use. */
export const PREFETCH_MAX_AGE_MS = 3000;

/** Requests that wait for their first user, by path. A response is undefined if the request failed. */
const prefetched = new Map<string, { response: Promise<Response | undefined>; abort: () => void }>();

function headersOf({ accept, body, contentType }: Options): Record<string, string> {
  const headers = { ...keyHeaders(), Accept: accept ?? 'application/json' };
  return body === undefined ? headers : { ...headers, 'Content-Type': contentType ?? 'application/json' };
}

/** Starts a `GET` for the next {@link send} of the same address. If it fails, that one asks again. */
export function prefetch(path: string, options: Pick<Options, 'accept' | 'query'> = {}) {
  const address = withQuery(path, options.query);
  const controller = new AbortController();
  const response = fetch(address, { headers: headersOf(options), signal: controller.signal }).then(
    (response) => (response.ok ? response : undefined),
    () => undefined,
  );
  prefetched.set(address, { response, abort: () => controller.abort() });
  setTimeout(() => prefetched.delete(address) && controller.abort(), PREFETCH_MAX_AGE_MS);
}

async function start(address: string, options: Options): Promise<Response> {
  const { method, body, signal } = options;
  const early = method ? undefined : prefetched.get(address);
  if (early) {
    prefetched.delete(address);
    signal?.addEventListener('abort', early.abort);
  }
  return (
    (await early?.response) ??
    fetch(address, {
      method,
      headers: headersOf(options),
      signal,
      body: body === undefined || typeof body === 'string' || body instanceof Blob ? body : JSON.stringify(body),
    })
  );
}

/** Returns the error of a request. A write, which names its field manager, can take effect although it fails. */
function failure({ query }: Options, code: number, message: string, status?: Status): ApiError {
  const isUncertain = query?.fieldManager && !query.dryRun && (code === 0 || code >= 500);
  const advice = '. The change may have been made: look at the history before you repeat it.';
  return new ApiError(code, isUncertain ? message.replace(/\.?\s*$/, advice) : message, status);
}

/** Sends a request. Throws `ApiError` for an error status, with code 0 if no server answers. */
export async function send(path: string, options: Options = {}): Promise<Response> {
  const response = await start(withQuery(path, options.query), options).catch((error) => {
    if (options.signal?.aborted) throw error;
    throw failure(options, 0, 'The server does not answer. Check the connection.');
  });
  if (response.ok) return response;
  if (response.status === 401) connection.unauthorized();
  const text = await response.text().catch(() => '');
  let status: Status | undefined;
  try {
    status = JSON.parse(text);
  } catch {
    // A proxy in between answers with plain text.
  }
  throw failure(options, response.status, status?.message ?? (text || `HTTP ${response.status}`), status);
}

/** Sends a request and decodes the JSON response. */
export async function request<T>(path: string, options?: Options): Promise<T> {
  return (await send(path, options)).json();
}

/** Yields the complete lines of a streamed body, one array for each chunk that arrives. */
export async function* lines(response: Response): AsyncGenerator<string[]> {
  const reader = response.body!.pipeThrough(new TextDecoderStream()).getReader();
  let rest = '';
  try {
    for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
      const parts = chunk.value.split('\n');
      parts[0] = rest + parts[0];
      rest = parts.pop()!;
      if (parts.length) yield parts;
    }
    if (rest) yield [rest];
  } finally {
    reader.cancel().catch(() => {});
  }
}

export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}
