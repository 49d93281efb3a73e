// Logs, the terminal and port-forward instructions, with pods that really run.

import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { apply, tokenFor, trireme } from './harness/cluster';
import { expect, expectAccessible, screenshot, test } from './harness/fixtures';
import { deployment, hollow, namespace, script } from './harness/load';
import { RESULTS } from './harness/settings';

const SERVER = `echo "listening on :8080"; n=$(echo $HOSTNAME | cksum | cut -c1-4); while sleep 1; do n=$((n * 31 % 9973))
  case $((n % 7)) in 0) echo "WARN payment provider is slow, attempt 2 of 3";; 1|2) echo "POST /orders 201 $((n % 90)) ms order=$n";;
  *) echo "GET /cart/$n 200 $((n % 20)) ms";; esac; done`;

async function runPod(namespace: string, text: string) {
  await apply([{ apiVersion: 'v1', kind: 'Pod', metadata: { namespace, name: 'one' }, spec: script(text) }]);
  await trireme(`wait pod/one -n ${namespace} --for condition=Ready`);
}

test('logs of more pods than a browser has connections form one stream, which follows new pods', async ({
  page,
  open,
  load: _,
}) => {
  await apply([namespace('orders'), deployment('orders', 'checkout', 3, script(SERVER))]);
  await open('#/deployments.apps/orders/checkout/logs');
  const log = page.getByRole('log');
  await expect(log.getByText('listening on :8080')).toHaveCount(3);
  await trireme('scale deployment/checkout -n orders --replicas 8');
  await expect(log.getByText('listening on :8080')).toHaveCount(8);
  await expect.poll(() => log.locator('time').count()).toBeGreaterThan(40);
  const times = await log.locator('time').evaluateAll((all) => all.map((one) => one.getAttribute('title')));
  expect(times).toEqual(times.toSorted());
  await screenshot(page, 'logs');

  await page.getByRole('searchbox', { name: 'Filter lines' }).fill('LISTENING');
  await expect(log.locator('time')).toHaveCount(8);
  await expectAccessible(page);
  await trireme('delete deployment/checkout -n orders');
});

test('a flood of lines keeps the log bounded, and its end in view', async ({ page, open, ns }) => {
  const go = join(RESULTS, ns);
  await runPod(ns, `echo begin; until [ -e '${go}' ]; do sleep 0.2; done; seq 50000; sleep 600`);
  await open(`#/pods/${ns}/one/logs`);
  await expect(page.getByRole('log')).toContainText('begin');
  writeFileSync(go, '');
  await expect(page.getByText('50000', { exact: true })).toBeInViewport();
  await page.getByRole('log').evaluate((view) => view.scrollBy(0, -100));
  await expect(page.locator('[aria-pressed=true]', { hasText: 'Pause' })).toBeVisible();
  await expect(page.locator('[role=log] time')).toHaveCount(2000);
  await expect(page.getByText('49990', { exact: true })).toBeInViewport();
  rmSync(go);
});

test('the terminal runs a shell, top and vi', async ({ page, openWithToken, ns }) => {
  await runPod(ns, 'sleep 600');
  await openWithToken(await tokenFor('edit', ns), `#/pods/${ns}/one/terminal`);
  await page.getByRole('button', { name: 'Connect' }).click();
  const screen = page.getByRole('log', { name: 'Terminal output' });
  async function type(keys: string, expected: string | RegExp) {
    await page.keyboard.type(keys);
    await expect(screen).toContainText(expected);
  }
  await expect(screen).toContainText(/[#$]/);
  await type('echo $((6 * 7)) $TERM\n', '42 xterm-256color');
  const [rows, columns] = await screen.evaluate((view) => [
    view.firstChild!.childNodes.length,
    view.firstChild!.lastChild!.textContent!.length,
  ]);
  await type('stty size\n', `${rows} ${columns}`);
  await expectAccessible(page);

  await type('top; echo left $((1 + 1))\n', /load average.*PID\s+USER/);
  await screenshot(page, 'top');
  await type('q', 'left 2');

  const file = join(RESULTS, `${ns}.txt`);
  await type(`vi -u NONE -n -N ${file}; echo left $((1 + 2))\n`, /~\s+~\s+~/);
  await type('ione\nthree', 'three');
  await page.keyboard.press('ArrowUp');
  await type('\ntwo', /one\s+two\s+three/);
  await screenshot(page, 'vi');
  await page.keyboard.press('Escape');
  await type(':wq\n', 'left 3');
  expect(readFileSync(file, 'utf8')).toBe('one\ntwo\nthree\n');
  rmSync(file);

  await type('sh -c "echo waits $((2 + 2)); exec sleep 600"\n', 'waits 4');
  await page.keyboard.press('Control+c');
  await page.keyboard.type('exit 7\n');
  await expect(page.getByText('ended with code 7')).toBeVisible();
  await page.keyboard.press('Shift+Tab');
  await expect(page.getByRole('button', { name: 'Connect' })).toBeFocused();
});

test('a command that the image lacks gets an explanation', async ({ page, open, ns }) => {
  await runPod(ns, 'sleep 600');
  await open(`#/pods/${ns}/one/terminal`);
  await page.getByRole('textbox', { name: 'Command' }).fill('/bin/nothing');
  await page.getByRole('button', { name: 'Connect' }).click();
  await expect(page.getByRole('alert')).toContainText(/did not start.*trireme debug pod/s);
});

test('port forward names the command', async ({ page, open, ns }) => {
  await apply([deployment(ns, 'web', 1, hollow('web:1'))]);
  await open(`#/deployments.apps/${ns}/web/port-forward`);
  await expect(page.getByText(`trireme port-forward -n ${ns} deployment/web 8080:8080`)).toBeVisible();
  await expectAccessible(page);
});

test('a user who may only view gets logs, but no terminal, edit or undo', async ({ page, openWithToken, ns }) => {
  await runPod(ns, 'echo visible; sleep 600');
  await trireme(`label pod/one -n ${ns} changed=yes`);
  // A control is also absent while the page still waits for the permission.
  const answered = new Set<string>();
  page.on('requestfinished', (request) => {
    if (request.url().endsWith('accessreviews')) answered.add(request.postDataJSON().spec.resourceAttributes.verb);
  });
  await openWithToken(await tokenFor('view', ns), `#/pods/${ns}/one/logs`);
  await expect(page.getByRole('log')).toContainText('visible');
  const tabs = page.getByRole('navigation', { name: 'Views of this object' });
  for (const [tab, verb, content, control] of [
    ['History', 'patch', 'metadata.labels', 'Undo'],
    ['YAML', 'update', 'YAML', 'Edit'],
  ]) {
    await tabs.getByRole('link', { name: tab }).click();
    await expect(page.getByText(content).last()).toBeVisible();
    await expect.poll(() => answered.has(verb)).toBe(true);
    await expect(page.getByRole('button', { name: control })).toHaveCount(0);
  }
  await expect(tabs).not.toContainText(/Terminal|Port forward/);
});
