// State of the connection to the server, as the streams report it.

let brokenStreams = $state(0);
let broken = 0;

export const connection = {
  /** True while at least one stream waits to reconnect. */
  get lost() {
    return brokenStreams > 0;
  },
  /** Counts a stream that broke (+1), or that resumed or ended after it broke (-1). */
  count(change: 1 | -1) {
    brokenStreams = broken += change;
  },
  /** Called for each response with status 401. The session replaces it. */
  unauthorized: () => {},
};
