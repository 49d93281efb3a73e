// Hostile objects, logs and sites.

import type { Page } from '@playwright/test';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { apply, json, tokenFor, trireme } from './harness/cluster';
import { expect, test } from './harness/fixtures';
import { script } from './harness/load';

/** Markup that would leave an element behind, even if the content policy stopped its script. */
const MARKUP = `"'><img class=planted src=x onerror=alert(1)><svg class=planted onload=alert(1)>`;
const ESCAPES = '\x1b]8;;javascript:alert(1)\x07link\x1b]8;;\x07\x1b]0;planted\x07\x1b]52;c;aWQ=\x07\x1b[21t';

async function expectInert(page: Page) {
  await expect(page.locator('.planted, [href^="javascript:" i]')).toHaveCount(0);
  expect(await page.title()).not.toBe('planted');
}

test('hostile names, labels, annotations and logs stay text', async ({ page, open, ns }) => {
  // Only some kinds allow such names.
  const name = `${MARKUP}?#`;
  const annotations = { note: MARKUP, link: 'javascript:alert(1)' };
  const labels = { constructor: 'toString', valueOf: 'a.__proto__.b' };
  const ownerReferences = [{ apiVersion: 'hostile.example/v1', kind: MARKUP, name: MARKUP, uid: '1' }];
  const spec = script('printf "%s\\n" "$TEXT"; sleep 600');
  Object.assign(spec.containers[0], { env: [{ name: 'TEXT', value: MARKUP + ESCAPES }] });
  await apply([
    {
      apiVersion: 'rbac.authorization.k8s.io/v1',
      kind: 'Role',
      metadata: { namespace: ns, name, annotations, labels },
    },
    {
      apiVersion: 'v1',
      kind: 'Pod',
      metadata: { namespace: ns, name: 'one', annotations, labels, ownerReferences },
      spec,
    },
    {
      apiVersion: 'v1',
      kind: 'Pod',
      metadata: { namespace: ns, name: 'two' },
      spec: { ...spec, containers: [{ name: 'main', image: MARKUP }] },
    },
  ]);
  await trireme(['annotate', 'pod/one', '-n', ns, `second=${MARKUP}`]);
  await trireme(`wait pod/one -n ${ns} --for condition=Ready`);

  const role = `#/roles.rbac.authorization.k8s.io/${ns}/${encodeURIComponent(name)}`;
  const pod = `#/pods/${ns}/one`;
  const views = ['#/', '#/roles.rbac.authorization.k8s.io', role, `${role}/history`, `${role}/relations`];
  for (const view of [...views, pod, `${pod}/history`, `${pod}/logs`, `#/pods/${ns}/two/why`]) {
    await test.step(view, async () => {
      await open(view);
      await page.reload();
      await expect(page.getByRole('main')).toContainText('<img class=planted');
      await expectInert(page);
    });
  }
  await open(`${pod}/yaml`);
  await expect(page.getByRole('textbox', { name: 'YAML' })).toHaveValue(/class=planted/);
  await expectInert(page);

  await open(`${pod}/terminal`);
  await page.getByRole('button', { name: 'Connect' }).click();
  await page.keyboard.type('printf "%s\\n" "$TEXT"\n');
  await expect(page.getByRole('log')).toContainText(`${MARKUP}link`);
  await expectInert(page);
});

for (const way of ['trireme ui', 'the API port']) {
  test.describe(way, () => {
    test.beforeEach(async ({ open, openWithToken }) => {
      await (way === 'trireme ui' ? open() : openWithToken(await tokenFor('cluster-admin')));
    });

    test('the content policy stops injected scripts and foreign addresses', async ({ page, faults }) => {
      const ran = await page.evaluate(async () => {
        try {
          document.head.append(Object.assign(document.createElement('script'), { text: 'window.planted = true' }));
        } catch {
          // Trusted types refuse the text even earlier.
        }
        const refused = new Promise((done) =>
          addEventListener(
            'securitypolicyviolation',
            (event) => event.effectiveDirective === 'connect-src' && done(true),
          ),
        );
        await fetch('https://127.0.0.1:1/').catch(() => {});
        await refused;
        return 'planted' in window;
      });
      expect(ran).toBe(false);
      await expect.poll(() => faults.join()).toContain('connect-src');
      await page.close();
      faults.length = 0;
    });

    test('another site, or another port of this machine, gets nothing', async ({ page, context, ns }) => {
      const target = new URL(page.url()).origin;
      await apply([
        { apiVersion: 'v1', kind: 'Pod', metadata: { namespace: ns, name: 'one' }, spec: script('sleep 600') },
      ]);
      await trireme(`wait pod/one -n ${ns} --for condition=Ready`);
      const site = createServer((_, response) =>
        response.setHeader('Content-Type', 'text/html').end('<p>another site'),
      );
      await new Promise<void>((done) => site.listen(0, '127.0.0.1', done).unref());
      const attacker = await context.newPage();
      for (const host of ['127.0.0.1', 'localhost']) {
        await attacker.goto(`http://${host}:${(site.address() as AddressInfo).port}/`);
        const obeyed = await attacker.evaluate(attack, `${target}/api/v1/namespaces/${ns}`);
        expect(obeyed, host).toEqual([]);
        const frame = attacker.frames()[1];
        expect(frame.url(), 'the page in a frame').not.toContain('/ui/');
      }
      site.close();
      const names = (await json(`get configmaps -n ${ns}`)).items.map(({ metadata }: any) => metadata.name);
      expect(names).not.toContain('forged');

      // A link is a request with the cookie. Without the page key, it reaches no pod whose content could run on this origin.
      const response = await attacker.goto(`${target}/api/v1/namespaces/${ns}/pods/one/proxy/`);
      expect([401, 403]).toContain(response!.status());
    });
  });
}

/** Runs in the other site. Returns the attempts that worked. */
async function attack(namespace: string): Promise<string[]> {
  const body = JSON.stringify({ apiVersion: 'v1', kind: 'ConfigMap', metadata: { name: 'forged' } });
  const credentials = 'include';
  await fetch(`${namespace}/configmaps`, {
    method: 'POST',
    mode: 'no-cors',
    credentials,
    body: new Blob([body]),
  }).catch(() => {});
  const frame = Object.assign(document.createElement('iframe'), { src: new URL('/ui/', namespace).href });
  await new Promise((done) => document.body.appendChild(Object.assign(frame, { onload: done })));
  const socket = new WebSocket(
    `${namespace.replace('http', 'ws')}/pods/one/exec?command=sh&stdout=true`,
    'v5.channel.k8s.io',
  );
  const attempts = {
    exec: new Promise((resolve, reject) => Object.assign(socket, { onopen: resolve, onerror: reject })),
    read: fetch(`${namespace}/secrets`, { credentials }),
    write: fetch(`${namespace}/configmaps`, {
      method: 'POST',
      credentials,
      body,
      headers: { 'X-Trireme-Page': 'a'.repeat(43) },
    }),
  };
  const results = await Promise.allSettled(Object.values(attempts));
  return Object.keys(attempts).filter((_, index) => results[index].status === 'fulfilled');
}
