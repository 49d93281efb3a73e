// Signing in and out: through `trireme ui`, and with a token on the API port.

import { chmodSync, existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { start, tokenFor } from './harness/cluster';
import { API_PAGE, expect, expectAccessible, LINK, serveDist, test } from './harness/fixtures';
import { RESULTS } from './harness/settings';

test('an address of trireme ui signs in once, and signing out ends the session', async ({ page, ui, browser }) => {
  const link = await ui.line(LINK);
  const signOut = page.getByRole('button', { name: 'Sign out' });
  await page.goto(link);
  await expect(signOut).toBeVisible();
  expect(page.url()).not.toContain('code');
  expect(await page.context().cookies()).toEqual([]);
  await page.reload();
  await expect(signOut).toBeVisible();

  const stranger = await browser.newPage();
  await serveDist(stranger.context());
  await stranger.goto(link);
  await expect(stranger.getByRole('heading', { name: 'Sign in' })).toBeVisible();
  await stranger.close();

  const headers = { 'X-Trireme-Page': await page.evaluate(() => localStorage.getItem('trireme.key')!) };
  const status = async () => (await page.request.get(new URL('/api/v1/namespaces', link).href, { headers })).status();
  expect(await status()).toBe(200);
  await signOut.click();
  await expect(page.getByRole('heading', { name: 'Sign in' })).toBeVisible();
  expect(await status()).toBe(401);

  await page.goto(await ui.line(LINK));
  await expect(signOut).toBeVisible();
});

test('trireme ui opens a browser, with the rights that its flags name', async ({ page, ns }) => {
  const [browser, opened] = [join(RESULTS, 'browser'), join(RESULTS, 'opened')];
  rmSync(opened, { force: true });
  writeFileSync(browser, `#!/bin/sh\necho "$1" >'${opened}.new' && mv '${opened}.new' '${opened}'\n`);
  chmodSync(browser, 0o755);
  await tokenFor('view', ns);
  const user = `system:serviceaccount:${ns}:view-in-${ns}`;
  const ui = start(['ui', '--as', user], { BROWSER: browser });
  try {
    await expect.poll(() => existsSync(opened)).toBe(true);
    await page.goto(readFileSync(opened, 'utf8').trim());
    await expect(page.getByText(`view-in-${ns}`).first()).toBeVisible();
  } finally {
    ui.stop();
  }
});

test('a token signs in on the API port, and no script can read it', async ({ page, openWithToken }) => {
  await page.goto(API_PAGE);
  await page.getByLabel('Token').fill('wrong');
  await page.getByRole('button', { name: 'Sign in' }).click();
  await expect(page.getByRole('alert')).toBeVisible();
  await expectAccessible(page);

  const token = await tokenFor('view');
  await openWithToken(token);
  const cookies = await page.context().cookies();
  expect(cookies.length).toBeGreaterThan(0);
  for (const cookie of cookies) expect(cookie).toMatchObject({ httpOnly: true, secure: true, sameSite: 'Strict' });
  const stored = await page.evaluate(() => JSON.stringify([document.cookie, localStorage, sessionStorage]));
  expect(stored + JSON.stringify(cookies)).not.toContain(token.split('.')[2]);

  const otherTab = await page.context().newPage();
  await otherTab.goto(API_PAGE);
  await expect(otherTab.getByRole('button', { name: 'Sign out' })).toBeVisible();
  await page.reload();
  await page.getByRole('button', { name: 'Sign out' }).click();
  await expect(page.getByLabel('Token')).toBeVisible();
  await expect(otherTab.getByLabel('Token')).toBeVisible();
  expect(await page.context().cookies()).toEqual([]);
});
