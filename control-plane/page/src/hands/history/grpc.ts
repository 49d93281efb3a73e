// Calls the server's gRPC methods, which have the history and the audit records. It knows only the numbers and bytes of protobuf.

import { ApiError, send } from '../../api/http';

const GRPC = 'application/grpc';
const FRAME_HEAD_BYTES = 5;

/** Fields by their numbers. A list is a repeated field. */
export type Fields = { [field: number]: number | string | string[] | Fields };

/** The values of each field: numbers, or the bytes of texts and messages. */
export type Decoded = Record<number, any[] | undefined>;

/** Revisions can exceed the 32 bits of the bit operators. */
function varint(value: number): number[] {
  return value < 128 ? [value] : [(value % 128) + 128, ...varint(Math.floor(value / 128))];
}

export function encode(fields: Fields): number[] {
  return Object.entries(fields).flatMap(([field, values]) =>
    [values].flat().flatMap((value) => {
      if (typeof value === 'number') return [...varint(+field * 8), ...varint(value)];
      const bytes = typeof value === 'string' ? new TextEncoder().encode(value) : encode(value);
      return [...varint(+field * 8 + 2), ...varint(bytes.length), ...bytes];
    }),
  );
}

export function decode(bytes: Uint8Array): Decoded {
  const fields: Decoded = {};
  let at = 0;
  const number = (): number => (bytes[at] >= 128 ? bytes[at++] - 128 + 128 * number() : bytes[at++]);
  while (at < bytes.length) {
    const tag = number();
    // Types 1 and 5 are numbers of 8 and 4 bytes.
    const value = tag % 8 === 1 ? 8 : tag % 8 === 5 ? 4 : number();
    (fields[tag >> 3] ??= []).push(tag % 8 ? bytes.subarray(at, (at += value)) : value);
  }
  return fields;
}

/** Returns the messages of the response. An error before the first one is in the headers; a browser cannot read trailers. */
export async function call(method: string, fields: Fields, signal: AbortSignal): Promise<Decoded[]> {
  const message = encode(fields);
  const head = new DataView(new ArrayBuffer(FRAME_HEAD_BYTES));
  head.setUint32(1, message.length);
  const body = new Blob([head, new Uint8Array(message)]);
  const response = await send(`/trireme.v1.${method}`, {
    method: 'POST',
    accept: GRPC,
    contentType: GRPC,
    body,
    signal,
  });
  if (Number(response.headers.get('grpc-status'))) {
    throw new ApiError(response.status, decodeURIComponent(response.headers.get('grpc-message') ?? ''));
  }
  const frames = await response.arrayBuffer();
  const messages = [];
  for (let at = 0; at < frames.byteLength;) {
    const length = new DataView(frames).getUint32(at + 1);
    messages.push(decode(new Uint8Array(frames, at + FRAME_HEAD_BYTES, length)));
    at += FRAME_HEAD_BYTES + length;
  }
  return messages;
}
