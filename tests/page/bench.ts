// Measures the page on a large cluster: the time to the first picture, and the CPU time of browser and servers under writes.

import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { members, processId } from './harness/cluster';
import { expect, screenshot, test } from './harness/fixtures';
import { churn, LOAD_NAMESPACE } from './harness/load';
import { CHANGES_PER_SECOND, NODES, PODS, RESULTS, SERVERS } from './harness/settings';

/** The heat map, the map of relations, or the icon. */
const PICTURE = '[role=slider] svg path[d^=M], [aria-label=Map] svg path, svg:root';
/** Phases with and without the page alternate, so that a drift of the machine affects both. */
const ROUNDS = Number(process.env.PAGE_ROUNDS ?? 4);
const LOADS = 2 * ROUNDS - 1;
const PHASE_MS = 15_000;
/** Time before a phase, in which the page loads or the servers end its stream. */
const SETTLE_MS = 3000;
const CLOCK_TICKS_PER_SECOND = 100;

const median = (values: number[]) => values.toSorted((a, b) => a - b)[values.length >> 1];
const sum = (values: number[]) => values.reduce((a, b) => a + b, 0);

function cpuSeconds(pid: number): number {
  const fields = readFileSync(`/proc/${pid}/stat`, 'utf8').split(') ')[1].split(' ');
  return (Number(fields[11]) + Number(fields[12])) / CLOCK_TICKS_PER_SECOND;
}

/** Runs in the page. Notes the time of the first frame that shows `selector`. */
function notePaint(selector: string) {
  const look = () => {
    if (!document.querySelector(selector)) return requestAnimationFrame(look);
    return setTimeout(() => Object.assign(window, { paintedMs: performance.now() }));
  };
  requestAnimationFrame(look);
}

test('figures', async ({ page, open, browser }) => {
  test.setTimeout(0);
  const figures = [[`cluster`, `${SERVERS} servers, ${NODES} nodes, ${PODS} pods`, '']];
  await open();
  const address = page.url().split('#')[0];
  const tools = await page.context().newCDPSession(page);
  // The icon has no script and no data, so its time is the browser's own.
  const views = { icon: 'icon.svg', overview: '#/', map: `#/deployments.apps/${LOAD_NAMESPACE}/indexer/relations` };
  await page.addInitScript(notePaint, PICTURE);
  async function load(view: string): Promise<number> {
    await page.goto('about:blank');
    await page.goto(address + view);
    return (await (await page.waitForFunction(() => (window as any).paintedMs)).jsonValue()) as number;
  }
  for (const [name, view] of Object.entries(views)) {
    const times = [];
    for (let count = 0; count < LOADS; count++) {
      await tools.send('Network.clearBrowserCache');
      times.push(await load(view));
    }
    figures.push([
      `first picture, ${name}`,
      `${median(times).toFixed(0)} ms (slowest ${Math.max(...times).toFixed(0)})`,
      name === 'icon' ? '' : '300 ms',
    ]);
    if (name !== 'icon') await screenshot(page, `large-${name}`);
  }

  const servers = (await members()).map(({ name }) => processId(name));
  const system = await browser.newBrowserCDPSession();
  const writes = await churn(CHANGES_PER_SECOND);
  const counters = async () => ({
    seconds: performance.now() / 1000,
    writes: writes.written(),
    servers: sum(servers.map(cpuSeconds)),
    browser: sum((await system.send('SystemInfo.getProcessInfo')).processInfo.map(({ cpuTime }) => cpuTime)),
  });
  async function phase(url: string) {
    await page.goto(url);
    await sleep(SETTLE_MS);
    const before = await counters();
    await sleep(PHASE_MS);
    const after = await counters();
    const used = (name: keyof typeof before) => after[name] - before[name];
    expect(used('writes'), 'acknowledged writes').toBeGreaterThan(0);
    return {
      rate: used('writes') / used('seconds'),
      browser: used('browser') / used('seconds'),
      cost: used('servers') / used('writes'),
    };
  }
  const rounds = [];
  for (let round = 0; round < ROUNDS; round++)
    rounds.push({ closed: await phase('about:blank'), open: await phase(address) });
  writes.stop();

  const more = rounds.map(({ closed, open }) => (open.cost / closed.cost - 1) * 100);
  const [closed, shown] = [rounds.map((round) => round.closed), rounds.map((round) => round.open)];
  const costUs = (phases: typeof shown) => (median(phases.map(({ cost }) => cost)) * 1e6).toFixed(0);
  figures.push(
    ['changes', `${median(shown.map(({ rate }) => rate)).toFixed(0)} a second`, `${CHANGES_PER_SECOND}`],
    ['browser, overview', `${median(shown.map(({ browser }) => browser)).toFixed(2)} cores`, '0.5 cores'],
    ['servers, for a change', `${costUs(closed)} µs without the page, ${costUs(shown)} µs with it`, ''],
    ['servers, more', `${median(more).toFixed(1)} % (rounds: ${more.map((one) => one.toFixed(1)).join(', ')})`, '2 %'],
  );
  const table = [['figure', 'measured', 'goal'], ...figures].map(
    ([name, value, goal]) => name.padEnd(26) + value.padEnd(50) + goal,
  );
  writeFileSync(join(RESULTS, 'figures.txt'), `${table.join('\n')}\n`);
  console.log(table.join('\n'));
});
