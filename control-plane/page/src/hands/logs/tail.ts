// Follows the logs of a changing set of containers.

import { messageOf, send, withQuery } from '../../api/http';
import { objectPath, PODS } from '../../api/objects';
import { LOG_LINES_MAX, LOG_PAINT_PERIOD_MS, LOG_RETRY_MS, LOG_STREAMS_MAX, LOG_TAIL_LINES } from '../limits';
import { openSocket } from '../socket';
import type { Source } from './sources';
import { lineReader, newest, type Line } from './text';

export interface Entry extends Line {
  pod: string;
  container: string;
}

/** The lines, and an error for each log that cannot be read. */
export type Show = (entries: Entry[], errors: string[]) => void;

interface Stream {
  source: Source;
  /** Time of the last line. A new connection continues after it. */
  time: string;
  error?: string;
  socket?: WebSocket;
  retry?: ReturnType<typeof setTimeout>;
}

export class Tail {
  #streams = new Map<string, Stream>();
  #entries: Entry[] = [];
  #paint?: ReturnType<typeof setTimeout>;

  constructor(
    private namespace: string,
    private previous: boolean,
    private show: Show,
  ) {}

  /** Opens the logs of new sources, and closes those that are gone. Their lines stay. */
  follow(all: Source[]) {
    const wanted = new Map(all.slice(0, LOG_STREAMS_MAX).map((source) => [source.id, source]));
    for (const [id, stream] of this.#streams) {
      if (wanted.has(id)) continue;
      this.#streams.delete(id);
      clearTimeout(stream.retry);
      stream.socket?.close();
    }
    for (const [id, source] of wanted) {
      const stream = this.#streams.get(id) ?? { source, time: '' };
      stream.source = source;
      this.#streams.set(id, stream);
      if (!stream.socket) this.#connect(stream);
    }
    this.#changed();
  }

  stop() {
    this.follow([]);
    this.show = () => {};
  }

  #connect(stream: Stream) {
    const { id, pod, container } = stream.source;
    const path = objectPath({ kind: PODS, namespace: this.namespace, name: pod }, 'log');
    const query = { container, previous: this.previous, timestamps: true };
    const seen = stream.time;
    const start = seen
      ? { sinceTime: `${seen.slice(0, 19)}Z`, tailLines: LOG_LINES_MAX }
      : { tailLines: LOG_TAIL_LINES };
    const [decoder, read] = [new TextDecoder(), lineReader()];
    const socket = (stream.socket = openSocket(withQuery(path, { ...query, ...start, follow: true }), 'binary.k8s.io'));
    const add = (piece: string) => {
      for (const line of read(piece)) {
        if (seen && line.time <= seen) continue;
        stream.time = line.time;
        this.#entries.push({ ...line, pod, container });
      }
      if (this.#entries.length > 2 * LOG_LINES_MAX) this.#entries = newest(this.#entries);
      this.#changed();
    };
    let wasOpen = false;
    let endsLine = true;
    socket.onopen = () => ([wasOpen, stream.error] = [true, undefined]);
    socket.onmessage = ({ data }) => {
      const piece = decoder.decode(data, { stream: true });
      if (piece) endsLine = piece.endsWith('\n');
      add(piece);
    };
    socket.onclose = async ({ wasClean }) => {
      const isWanted = () => this.#streams.get(id) === stream;
      if (wasClean && !endsLine) add('\n');
      if (!wasOpen && isWanted()) {
        // A browser hides the reason for which a WebSocket was refused.
        const reason = await send(path, { query: { ...query, limitBytes: 1 } }).then(() => 'cannot connect', messageOf);
        stream.error = `${pod}: ${reason}`;
        this.#changed();
      }
      const again = () => isWanted() && (stream.source.isRunning || !wasClean) && this.#connect(stream);
      stream.retry = setTimeout(again, LOG_RETRY_MS);
    };
  }

  #changed() {
    this.#paint ??= setTimeout(() => {
      this.#paint = undefined;
      this.#entries = newest(this.#entries);
      const errors = [...this.#streams.values()].flatMap(({ error }) => error ?? []);
      this.show([...this.#entries], errors);
    }, LOG_PAINT_PERIOD_MS);
  }
}
