<!-- @component The logs of a pod, or of all pods of a workload or service, in one stream that follows new pods. -->
<script lang="ts">
  import { flushSync } from 'svelte';
  import { collectionPath, PODS, selectorText, type ApiObject } from '../api/objects';
  import { watch, type Watched } from '../api/watch';
  import { count, number } from '../format';
  import type { TabProps } from '../object/tabs';
  import { router } from '../router.svelte';
  import Notice from '../ui/Notice.svelte';
  import { LOG_FOLLOWED_LINES, LOG_LINES_MAX, LOG_STREAMS_MAX } from './limits';
  import { containerNames, sources } from './logs/sources';
  import { Tail, type Entry } from './logs/tail';

  /** A view this close to its end still follows new lines. */
  const END_DISTANCE_PX = 24;

  let { target, object }: TabProps = $props();
  let container = $state(router.query.get('container') ?? '');
  let previous = $state(router.query.get('previous') === 'true');
  let filter = $state('');
  let selected = $state.raw<Watched<ApiObject>>({});
  let tail = $state.raw<Tail>();
  let entries = $state.raw<Entry[]>([]);
  /** The lines at the moment of a pause. */
  let paused = $state.raw<Entry[]>();
  let errors = $state.raw<string[]>([]);
  let view: HTMLElement;
  /** The scroll position that this component has set last. */
  let followedTop = 0;

  const namespace = $derived(target.namespace);
  const isPod = $derived(target.kind.id === 'pods');
  const labelSelector = $derived(isPod ? '' : selectorText(object.spec.selector));
  const pods = $derived(isPod ? [object] : (selected.items ?? []));
  const names = $derived([...new Set(pods.flatMap(containerNames))]);
  const found = $derived(sources(pods, container, previous));
  const shown = $derived.by(() => {
    const [all, wanted] = [paused ?? entries, filter.toLowerCase()];
    const matching = wanted ? all.filter(({ pod, text }) => `${pod} ${text}`.toLowerCase().includes(wanted)) : all;
    return paused ? matching : matching.slice(-LOG_FOLLOWED_LINES);
  });

  $effect(() => {
    if (labelSelector) return watch(collectionPath(PODS, namespace), { labelSelector }, (now) => (selected = now));
  });

  $effect(() => {
    void container;
    const next = new Tail(namespace, previous, (...now) => ([entries, errors] = now));
    [tail, entries, paused] = [next, [], undefined];
    return () => next.stop();
  });

  $effect(() => tail?.follow(found));

  $effect(() => {
    void shown;
    if (paused) return;
    view.scrollTop = view.scrollHeight;
    followedTop = view.scrollTop;
  });

  /** Pauses when the user scrolls back. */
  function scrolled() {
    const isAtEnd = view.scrollHeight - view.scrollTop - view.clientHeight < END_DISTANCE_PX;
    if (!paused && !isAtEnd && view.scrollTop < followedTop) pause();
  }

  /** Shows all lines that are kept. The visible ones stay in their place. */
  function pause() {
    const fromEnd = view.scrollHeight - view.scrollTop;
    flushSync(() => (paused = entries));
    view.scrollTop = view.scrollHeight - fromEnd;
  }

  const hue = (name: string) => [...name].reduce((sum, letter) => (sum * 31 + letter.charCodeAt(0)) % 360, 0);
</script>

{#each selected.error ? [selected.error.message] : errors.slice(0, 3) as error}<Notice tone="warn">
    {error}
  </Notice>{/each}
<section class="card">
  <header>
    <h2>Logs</h2>
    <span class="muted">
      {found.length > LOG_STREAMS_MAX ? `the newest ${LOG_STREAMS_MAX} of` : ''}
      {count(found.length, 'container')}{entries.length < LOG_LINES_MAX ? '' : `, last ${number(LOG_LINES_MAX)} lines`}
    </span>
    <input class="push" type="search" aria-label="Filter lines" placeholder="Filter lines" bind:value={filter} />
    <select aria-label="Container" bind:value={container}>
      <option value="">All containers</option>
      {#each new Set([...names, container].filter(Boolean)) as name (name)}<option>{name}</option>{/each}
    </select>
    <label class="row"><input type="checkbox" bind:checked={previous} />Previous run</label>
    <button aria-pressed={!!paused} onclick={() => (paused ? (paused = undefined) : pause())}>Pause</button>
  </header>
  <!-- svelte-ignore a11y_no_noninteractive_tabindex (the keyboard scrolls it) -->
  <div
    class="log mono"
    role="log"
    aria-live="off"
    aria-label="Log lines"
    tabindex="0"
    bind:this={view}
    onscroll={scrolled}
  >
    {#each shown as entry (entry)}
      {const origin = $derived([isPod ? '' : entry.pod, names.length > 1 ? entry.container : ''].join(' ').trim())}
      <div>
        <time class="muted" title={entry.time}>{entry.time.slice(11, 23)}</time>
        <b style:--hue={hue(origin)}>{origin}</b>
        <span>{entry.text}</span>
      </div>
    {:else}
      <p class="empty">
        {#if filter}No line matches.
        {:else if found.length}No lines yet.
        {:else}No container has {previous ? 'restarted' : 'started'} yet.{/if}
      </p>
    {/each}
  </div>
</section>

<style>
  .log {
    height: max(16rem, 100vh - 17rem);
    padding: 8px var(--gap);
    overflow: auto;
    overflow-anchor: none;
    outline-offset: -2px;
  }

  .log div {
    display: flex;
    gap: 1.5ch;
    white-space: nowrap;
    /* Stacked combining marks must not paint over other lines. */
    contain: content;
  }

  b {
    color: light-dark(oklch(0.45 0.11 var(--hue)), oklch(0.8 0.11 var(--hue)));
    font-weight: 400;
  }

  .log span {
    white-space: pre-wrap;
    overflow-wrap: anywhere;
  }
</style>
