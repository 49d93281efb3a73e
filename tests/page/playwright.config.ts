// Runs the specs one after the other in Chromium, against one real cluster. docs/PAGE.md lists the settings.

import { defineConfig } from '@playwright/test';
import { join } from 'node:path';
import { DIST, PATIENCE_MS, RESULTS, which } from './harness/settings';

export default defineConfig({
  globalSetup: './harness/setup.ts',
  workers: 1,
  timeout: 10 * PATIENCE_MS,
  expect: { timeout: PATIENCE_MS },
  reporter: 'list',
  outputDir: join(RESULTS, 'failures'),
  use: {
    launchOptions: {
      executablePath: which('chromium'),
      // Chromium counts a replaced document as one from the internet, which may open no WebSocket to this machine.
      args: DIST ? ['--disable-features=LocalNetworkAccessChecks'] : [],
    },
    viewport: { width: 1280, height: 800 },
    actionTimeout: PATIENCE_MS,
    // The servers' certificates come from the cluster's own authority.
    ignoreHTTPSErrors: true,
    screenshot: 'only-on-failure',
  },
  projects: [
    { name: 'specs', testMatch: '*.spec.ts' },
    { name: 'bench', testMatch: 'bench.ts' },
  ],
});
