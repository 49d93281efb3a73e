// Opens WebSockets to the API server. They do not count against a browser's six connections to one host.

import { keyProtocol } from '../api/session';

export function openSocket(pathAndQuery: string, protocol: string): WebSocket {
  const socket = new WebSocket(location.origin.replace('http', 'ws') + pathAndQuery, [protocol, keyProtocol()]);
  socket.binaryType = 'arraybuffer';
  return socket;
}
