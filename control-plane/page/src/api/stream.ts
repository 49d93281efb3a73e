// Reads the server's stream of frames, which feeds the overview, the maps and the search.

import { ApiError, lines, send } from './http';
import { objectId } from './objects';
import { STREAM_PATH, type Frame, type StreamQuery } from './protocol';
import { connection } from './connection.svelte';
import { oncePerFrame, resume, type Stop } from './resume';

/** The server sends a frame at least every 10 s. A longer silence means that it is gone. */
export const SILENCE_MAX_MS = 25_000;

/** A view and its prefetch must ask for the same address, or the server computes the view twice. */
export const queries = {
  overview: (namespace: string): StreamQuery => ({ overview: 'true', namespace: namespace || undefined }),
  relations: (root: Parameters<typeof objectId>[0], open: string[] = []): StreamQuery => ({
    map: objectId(root),
    open,
  }),
};

export function streamPath(query: StreamQuery): string {
  const pairs = Object.entries(query).flatMap(([name, value]) => [value ?? []].flat().map((each) => [name, each]));
  return `${STREAM_PATH}?${new URLSearchParams(pairs)}`;
}

async function* frames(query: StreamQuery, signal: AbortSignal): AsyncGenerator<Frame> {
  const silence = new AbortController();
  const watchdog = () => setTimeout(() => silence.abort(), SILENCE_MAX_MS);
  let timer = watchdog();
  try {
    const response = await send(streamPath(query), { signal: AbortSignal.any([signal, silence.signal]) });
    for await (const batch of lines(response)) {
      clearTimeout(timer);
      timer = watchdog();
      for (const line of batch) {
        const frame: Frame = JSON.parse(line);
        if (frame.end?.code === 401) connection.unauthorized();
        if (frame.end) throw new ApiError(frame.end.code, frame.end.message);
        yield frame;
      }
    }
  } finally {
    clearTimeout(timer);
  }
}

/** Returns the present state, and closes the stream. */
export async function firstFrame(query: StreamQuery, signal: AbortSignal): Promise<Frame> {
  for await (const frame of frames(query, signal)) return frame;
  throw new ApiError(0, 'The server closed the stream without an answer.');
}

export type Streamed = Partial<Frame> & { error?: ApiError };

/** Calls `changed` with the newest value of each part, at most once a repaint. `each` sees every frame before that. */
export function stream(query: StreamQuery, changed: (now: Streamed) => void, each?: (frame: Frame) => void): Stop {
  let parts: Streamed = {};
  let stopped = false;
  const publish = oncePerFrame(() => stopped || changed(parts));
  const stop = resume(
    async (signal, connected) => {
      for await (const frame of frames(query, signal)) {
        connected();
        each?.(frame);
        parts = { ...parts, ...frame };
        publish();
      }
    },
    (error) => {
      parts = { error };
      publish();
    },
  );
  return () => {
    stopped = true;
    stop();
  };
}
