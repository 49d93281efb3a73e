<!-- @component The frame around all views: navigation, namespace, search, session and the state of the connection. -->
<script lang="ts">
  import { allowed } from '../api/access.svelte';
  import { connection } from '../api/connection.svelte';
  import { discovery } from '../api/discovery.svelte';
  import { PODS } from '../api/objects';
  import type { Session } from '../api/protocol';
  import { poll } from '../api/resume';
  import { isLocal, onSignOut, signOut } from '../api/session';
  import { firstFrame } from '../api/stream';
  import { router } from '../router.svelte';
  import { listHref, OVERVIEW_HREF } from '../routes';
  import { clock } from '../ui/clock.svelte';
  import Mark from '../ui/Mark.svelte';
  import Brand from './Brand.svelte';
  import Navigation from './Navigation.svelte';
  import Search from './Search.svelte';
  import { theme } from './theme.svelte';
  import View from './View.svelte';

  const NAMESPACES_REFRESH_MS = 15_000;
  const DISCOVERY_REFRESH_MS = 60_000;

  let { user }: { user: NonNullable<Session['user']> } = $props();
  let namespaces = $state.raw<string[]>([]);
  let seesAll = $state(true);
  let main: HTMLElement;

  async function readNamespaces(signal: AbortSignal) {
    const [frame, all] = await Promise.all([firstFrame({}, signal), allowed('list', PODS)]);
    clock.adjust(frame.now);
    namespaces = frame.namespaces ?? [];
    seesAll = all;
    // Lists across all namespaces would fail.
    if (!all && namespaces.length && !namespaces.includes(router.namespace)) router.namespace = namespaces[0];
  }

  $effect(() => poll(readNamespaces, NAMESPACES_REFRESH_MS, () => {}));
  $effect(() => poll(discovery.load, DISCOVERY_REFRESH_MS, () => {}));
  // Open streams would go on with the rights of the last user.
  $effect(() => onSignOut(forget));

  function choose(namespace: string) {
    router.namespace = namespace;
    if (router.route.view === 'object') router.go(listHref(router.route.kind));
  }

  function forget() {
    router.namespace = '';
    location.reload();
  }

  const leave = () => signOut().then(forget, forget);
</script>

<div class="shell">
  <aside aria-label="Navigation">
    <button class="skip" onclick={() => main.focus()}>Skip to content</button>
    <a class="brand" href={OVERVIEW_HREF}><Brand /></a>
    <Navigation />
  </aside>
  <header class="row">
    <select aria-label="Namespace" bind:value={() => router.namespace, choose}>
      {#if seesAll}<option value="">All namespaces</option>{/if}
      {#each new Set([...namespaces, router.namespace]) as name (name)}
        {#if name}<option>{name}</option>{/if}
      {/each}
    </select>
    <Search />
    <span class={['push link', { lost: connection.lost }]} role="status" aria-label="Connection">
      {#if connection.lost}
        <Mark tone="warn" text="Connection lost. Reconnecting…" />
      {:else}
        <Mark tone="good" text="Live" />
      {/if}
    </span>
    <select aria-label="Theme" bind:value={theme.chosen}>
      <option value="">System theme</option><option value="light">Light</option><option value="dark">Dark</option>
    </select>
    <span class="user" title="Groups: {user.groups.join(', ')}">{user.name}</span>
    {#if user.by === 'cookie' || isLocal()}<button onclick={leave}>Sign out</button>{/if}
  </header>
  <main class="stack" tabindex="-1" bind:this={main}><View /></main>
</div>

<style>
  .shell {
    display: grid;
    grid-template: auto 1fr / 13rem minmax(0, 1fr);
    min-height: 100vh;
  }

  aside {
    position: sticky;
    top: 0;
    display: flex;
    flex-direction: column;
    grid-row: span 2;
    height: 100vh;
    border-right: 1px solid var(--line);
    background: var(--surface);
  }

  .brand {
    padding: 13px 20px;
    text-decoration: none;
  }

  .skip {
    position: absolute;
    top: 10px;
    left: -100vw;
  }

  .skip:focus {
    left: 10px;
  }

  header {
    position: sticky;
    top: 0;
    z-index: 2;
    min-height: 50px;
    padding: 8px 24px;
    border-bottom: 1px solid var(--line);
    background: var(--surface);
  }

  select {
    max-width: 14rem;
    padding-inline: 6px;
    border-color: var(--line);
  }

  .link {
    padding: 3px 10px;
    border-radius: 1em;
  }

  .lost {
    background: var(--warn-tint);
    font-weight: 600;
  }

  .user {
    max-width: 16rem;
    padding: 0 6px;
    overflow: hidden;
    font-weight: 500;
    text-overflow: ellipsis;
    white-space: nowrap;
  }

  main {
    padding: 18px 24px 32px;
    outline: 0;
  }

  :global(html) {
    scroll-padding-top: 60px;
  }

  @media (width < 50rem) {
    .shell {
      display: block;
    }

    aside,
    header {
      position: relative;
    }

    aside {
      height: 11rem;
      border-bottom: 1px solid var(--line);
    }
  }
</style>
