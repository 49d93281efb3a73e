import { svelte } from '@sveltejs/vite-plugin-svelte';
import { defineConfig } from 'vitest/config';

export default defineConfig({
  base: '/ui/',
  plugins: [svelte()],
  test: {
    // No test waits for the clock. The limit only ends one that hangs, so it suits a loaded machine.
    testTimeout: 120_000,
    // Node.js 20 has this function of browsers only with a flag.
    execArgv: 'rawJSON' in JSON ? [] : ['--harmony-json-parse-with-source'],
  },
  build: {
    target: 'es2022',
    // The content security policy forbids `data:` addresses and inline scripts.
    assetsInlineLimit: 0,
    modulePreload: { polyfill: false },
    cssCodeSplit: false,
  },
});
