// The server's time, updated once a second, for ages that count up.

/** The server tells whole seconds, so a smaller difference to the browser's clock is noise. */
const SKEW_MIN_MS = 3000;

let skewMs = 0;
let nowMs = $state(Date.now());
setInterval(() => document.hidden || (nowMs = Date.now() + skewMs), 1000);

export const clock = {
  get nowMs() {
    return nowMs;
  },
  adjust(serverSeconds: number) {
    const difference = serverSeconds * 1000 - Date.now();
    skewMs = Math.abs(difference) < SKEW_MIN_MS ? 0 : difference;
  },
};
