// Editing YAML: errors at their fields, the difference before saving, and other writers.

import type { Page } from '@playwright/test';
import { apply, json, trireme } from './harness/cluster';
import { expect, expectAccessible, screenshot, test } from './harness/fixtures';
import { deployment, hollow } from './harness/load';

const button = (page: Page, name: string) => page.getByRole('button', { name, exact: true });
const editor = (page: Page) => page.getByRole('textbox', { name: 'YAML' });
const selection = (page: Page) =>
  editor(page).evaluate((field: HTMLTextAreaElement) => field.value.slice(field.selectionStart, field.selectionEnd));

async function review(page: Page, old: RegExp, text: string) {
  await editor(page).fill((await editor(page).inputValue()).replace(old, text));
  await button(page, 'Review').click();
}

test.beforeEach(async ({ page, open, ns }) => {
  await apply([deployment(ns, 'web', 2, hollow('web:1'))]);
  await trireme(`rollout status deployment/web -n ${ns}`);
  await open(`#/deployments.apps/${ns}/web/yaml`);
  await button(page, 'Edit').click();
});

test('the server checks the text, and its errors lead to their lines', async ({ page, ns }) => {
  const port = /- containerPor.*/;
  for (const [text, message] of [
    ['- containerPort: 80800', 'must be between 1 and 65535'],
    ['- containerPorts: 80', 'unknown field'],
    ['- containerPort: http', 'invalid type'],
    ['- containerPort: 80: 80', ''],
  ]) {
    await review(page, port, text);
    await expect(page.getByRole('alert')).toContainText(message);
    await expect.poll(() => selection(page)).toBe(text);
  }
  await expectAccessible(page);
  await screenshot(page, 'edit');

  await review(page, port, '- containerPort: 9090');
  await expect(page.getByText(/\+\s+- containerPort: 9090/)).toBeVisible();
  const stored = async () =>
    (await json(`get deployment/web -n ${ns}`)).spec.template.spec.containers[0].ports[0].containerPort;
  expect(await stored()).toBe(8080);
  await expectAccessible(page);
  await screenshot(page, 'review');
  await button(page, 'Save').click();
  await expect(page.getByText('Saved.')).toBeVisible();
  expect(await stored()).toBe(9090);
});

test('another writer is merged or shown, never overwritten', async ({ page, ns }) => {
  await review(page, /image: web:1/, 'image: web:2');
  await expect(button(page, 'Save')).toBeEnabled();
  await trireme(`scale deployment/web -n ${ns} --replicas 4`);
  await button(page, 'Save').click();
  await expect(page.getByText('has changed other lines')).toBeVisible();
  await button(page, 'Save').click();
  await expect(page.getByText('Saved.')).toBeVisible();
  const spec = async () => (await json(`get deployment/web -n ${ns}`)).spec;
  expect(await spec()).toMatchObject({ replicas: 4, template: { spec: { containers: [{ image: 'web:2' }] } } });

  await expect(editor(page)).toHaveValue(/image: web:2/);
  await button(page, 'Edit').click();
  await trireme(`scale deployment/web -n ${ns} --replicas 5`);
  await review(page, /replicas: 4/, 'replicas: 1');
  await expect(page.getByRole('alert')).toContainText('has changed the same lines');
  await button(page, 'Discard my changes').click();
  await expect(editor(page)).toHaveValue(/replicas: 5/);
  expect((await spec()).replicas).toBe(5);
});
