// The `test` of all specs. Each test fails if the page throws, or breaks its content policy.

import { AxeBuilder } from '@axe-core/playwright';
import { test as base, expect, type BrowserContext, type Page } from '@playwright/test';
import { join } from 'node:path';
import { apply, start, trireme } from './cluster';
import { churn, namespace } from './load';
import { BASE_PORT, CHANGES_PER_SECOND, DIST, SCREENSHOTS } from './settings';

export { expect };

/** Address of the page on the first server's API port. */
export const API_PAGE = `https://127.0.0.1:${BASE_PORT}/ui/`;
export const LINK = /http:\S+/;

interface Fixtures {
  /** Errors of the page. A test that provokes some takes them out. */
  faults: string[];
  /** A running `trireme ui` of the administrator. */
  ui: ReturnType<typeof start>;
  /** Opens a view such as `#/pods/shop/web/logs`, signed in through `trireme ui`. */
  open: (view?: string) => Promise<void>;
  /** Opens a view on the API port, signed in with a token. */
  openWithToken: (token: string, view?: string) => Promise<void>;
  /** A new namespace, which is deleted after the test. */
  ns: string;
  /** Changes pods while the test runs. */
  load: void;
}

/** Serves the files of `DIST` with the headers that the server gives to its own. */
export async function serveDist(context: BrowserContext) {
  if (!DIST) return;
  await context.route(/\/ui\/(assets\/[^/]+|\w+\.svg)?(\?.*)?$/, async (route) => {
    const file = new URL(route.request().url()).pathname.slice('/ui/'.length);
    const policy = file ? undefined : (await route.fetch()).headers()['content-security-policy'];
    await route.fulfill({
      path: join(DIST!, file || 'index.html'),
      headers: policy ? { 'content-security-policy': policy } : {},
    });
  });
}

export const test = base.extend<Fixtures>({
  faults: [
    async ({ context, page }, use) => {
      const faults: string[] = [];
      await serveDist(context);
      page.on('pageerror', (error) => faults.push(error.stack ?? error.message));
      page.on(
        'console',
        (line) => /Content Security Policy|Trusted ?(Type|HTML)/.test(line.text()) && faults.push(line.text()),
      );
      await use(faults);
      expect(faults).toEqual([]);
    },
    { auto: true },
  ],
  async ui({}, use) {
    const ui = start(['ui', '--no-browser']);
    await use(ui);
    ui.stop();
  },
  async open({ page, ui }, use) {
    let isSignedIn = false;
    await use(async (view = '#/') => {
      if (!isSignedIn) await page.goto(await ui.line(LINK));
      isSignedIn = true;
      await expect(page.getByRole('button', { name: 'Sign out' })).toBeVisible();
      await page.evaluate((hash) => (location.hash = hash), view);
    });
  },
  async openWithToken({ page }, use) {
    await use(async (token, view = '#/') => {
      await page.goto(API_PAGE + view);
      await page.getByLabel('Token').fill(token);
      await page.getByRole('button', { name: 'Sign in' }).click();
      await expect(page.getByRole('button', { name: 'Sign out' })).toBeVisible();
    });
  },
  async ns({}, use) {
    const name = `test-${Date.now().toString(36)}`;
    await apply([namespace(name)]);
    await use(name);
    await trireme(`delete namespace ${name} --wait=false --ignore-not-found`);
  },
  async load({}, use) {
    const writes = await churn(CHANGES_PER_SECOND);
    await use();
    writes.stop();
    expect(writes.written(), 'writes of the load').toBeGreaterThan(0);
  },
});

/** Fails if axe finds anything in the light or in the dark theme. */
export async function expectAccessible(page: Page) {
  for (const colorScheme of ['dark', 'light'] as const) {
    await page.emulateMedia({ colorScheme });
    const builder = new AxeBuilder({ page }).setLegacyMode().options({ preload: false });
    // Only the colours differ between the themes.
    const { violations } = await (colorScheme === 'dark' ? builder.withRules('color-contrast') : builder).analyze();
    const found = violations.flatMap(({ id, nodes }) =>
      nodes.map((node) => `${id}: ${node.html}: ${node.failureSummary}`),
    );
    expect(found, `accessibility in the ${colorScheme} theme`).toEqual([]);
  }
}

/** Saves `page-NAME.png`. The README shows six of them. */
export async function screenshot(page: Page, name: string) {
  await page.screenshot({ path: join(SCREENSHOTS, `page-${name}.png`) });
}
