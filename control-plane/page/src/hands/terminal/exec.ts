// Runs a command on a terminal in a container, by Kubernetes' channel protocol.

import { withQuery, type Status } from '../../api/http';
import { objectPath, type Target } from '../../api/objects';
import { openSocket } from '../socket';

const CHANNEL = { input: 0, output: 1, status: 3, size: 4 };

/** Sets the type of the terminal, and starts the best shell that the image has. */
export const SHELL = ['sh', '-c', 'export TERM=xterm-256color; command -v bash >/dev/null && exec bash; exec sh'];

export interface Exec {
  type(text: string): void;
  resize(width: number, height: number): void;
  close(): void;
}

export interface Ending {
  message: string;
  /** True if the command did not start. */
  isRefused: boolean;
}

function ending(status: Status | undefined, wasOpen: boolean, hasOutput: boolean): Ending {
  // A browser hides the reason for which a WebSocket was refused.
  if (!wasOpen)
    return {
      message: 'The command did not start. The container may lack it, or its node is out of reach.',
      isRefused: true,
    };
  if (!status) return { message: 'The connection was lost.', isRefused: false };
  const code = status.message ? status.details?.causes?.[0]?.message : '0';
  return { message: code ? `The command ended with code ${code}.` : status.message!, isRefused: !code && !hasOutput };
}

export function exec(
  pod: Target,
  container: string,
  command: string[],
  on: { output(text: string): void; end(ending: Ending): void },
): Exec {
  const path = withQuery(objectPath(pod, 'exec'), { container, stdin: true, stdout: true, tty: true });
  const socket = openSocket(
    `${path}&${new URLSearchParams(command.map((word) => ['command', word]))}`,
    'v5.channel.k8s.io',
  );
  const decoder = new TextDecoder();
  /** Messages that wait for the connection. */
  let waiting: Uint8Array<ArrayBuffer>[] | undefined = [];
  let status: Status | undefined;
  let hasOutput = false;
  const send = (channel: number, text: string) => {
    const message = new TextEncoder().encode(String.fromCharCode(channel) + text);
    if (waiting) waiting.push(message);
    else if (socket.readyState === WebSocket.OPEN) socket.send(message);
  };
  socket.onopen = () => {
    waiting!.forEach((message) => socket.send(message));
    waiting = undefined;
  };
  socket.onmessage = ({ data }) => {
    const [channel, bytes] = [new Uint8Array(data)[0], new Uint8Array(data).subarray(1)];
    hasOutput ||= channel === CHANNEL.output && bytes.length > 0;
    if (channel === CHANNEL.output) on.output(decoder.decode(bytes, { stream: true }));
    if (channel === CHANNEL.status && bytes.length) status = JSON.parse(new TextDecoder().decode(bytes));
  };
  socket.onclose = () => on.end(ending(status, !waiting, hasOutput));
  return {
    type: (text) => send(CHANNEL.input, text),
    resize: (Width, Height) => send(CHANNEL.size, JSON.stringify({ Width, Height })),
    close() {
      socket.onclose = null;
      socket.close();
    },
  };
}
