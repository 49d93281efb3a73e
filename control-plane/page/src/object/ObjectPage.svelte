<!-- @component The page of one object: its name, state and actions, and the tabs that apply to it. -->
<script lang="ts">
  import { untrack } from 'svelte';
  import { request } from '../api/http';
  import { collectionPath, fieldEquals, objectPath, type ApiObject, type Target } from '../api/objects';
  import { poll, type Stop } from '../api/resume';
  import { LONG_LIST_REFRESH_MS, watch } from '../api/watch';
  import { plural } from '../format';
  import { listHref, objectHref } from '../routes';
  import Lazy from '../ui/Lazy.svelte';
  import Mark from '../ui/Mark.svelte';
  import Notice from '../ui/Notice.svelte';
  import Actions from './Actions.svelte';
  import { health } from './health';
  import { tabOf, TABS } from './tabs';

  const props: { target: Target; tab: string } = $props();
  // The parent makes a new page for another object.
  const target = untrack(() => props.target);
  const { kind, namespace, name } = target;

  let object = $state.raw<ApiObject>();
  let absent = $state(false);
  let error = $state('');
  const current = $derived(tabOf(props.tab));
  const badge = $derived(object && !absent ? health(kind.id, object) : undefined);

  // With getters, an effect of a tab that reads only `target` does not run again for each change of the object.
  const tabProps = {
    target,
    get object() {
      return object ?? ({ metadata: { name, namespace } } as ApiObject);
    },
    get absent() {
      return absent;
    },
  };

  // The tab's script loads while the object does.
  $effect(() => void current.load().catch(() => {}));

  function show(found?: ApiObject) {
    absent = !found;
    const apiVersion = kind.group ? `${kind.group}/${kind.version}` : kind.version;
    if (found) object = { apiVersion, kind: kind.kind, ...found };
  }

  /** Reads the object for a caller who may get it but not list it. */
  const pollObject = () =>
    poll(
      (signal) => request<ApiObject>(objectPath(target), { signal }),
      LONG_LIST_REFRESH_MS,
      (now) => (now.error && now.error.code !== 404 ? (error = now.error.message) : show(now.value)),
    );

  $effect(() => {
    const query = { fieldSelector: fieldEquals('metadata.name', name) };
    let stop: Stop = watch(collectionPath(kind, namespace), query, ({ items }) =>
      items ? show(items[0]) : (stop = pollObject()),
    );
    return () => stop();
  });
</script>

<header>
  <nav class="muted" aria-label="Breadcrumb">
    <a href={listHref(kind.id)}>{plural(kind.kind)}</a>
    {#if namespace}<span aria-hidden="true">/</span> {namespace}{/if}
  </nav>
  <div class="row">
    <h1>{name}</h1>
    {#if badge}<span class="badge {badge.tone}"><Mark {...badge} /></span>{/if}
    {#if object && !absent}
      <div class="row push"><Actions {target} {object} failed={(message) => (error = message)} /></div>
    {/if}
  </div>
  {#if object}
    <nav class="tabs" aria-label="Views of this object">
      {#each TABS.filter((tab) => tab.shown(target, object!)) as { id, label } (id)}
        <a href={objectHref(kind.id, namespace, name, id)} aria-current={id === current.id && 'page'}>{label}</a>
      {/each}
    </nav>
  {/if}
</header>

{#if error}<Notice>{error}</Notice>{/if}
{#if absent}
  <Notice tone="warn">
    {kind.kind}
    {name}
    {object ? 'was deleted. This is its last state.' : 'does not exist.'}
    {#if current.id !== 'history'}<a href={objectHref(kind.id, namespace, name, 'history')}>Show its history</a>{/if}
  </Notice>
{/if}
{#if object || (absent && current.id === 'history')}
  <Lazy load={current.load} props={tabProps} />
{/if}

<style>
  nav a {
    color: var(--muted);
  }

  .badge {
    padding: 2px 10px 2px 8px;
    border-radius: 1em;
    background: var(--tint);
    font-weight: 500;
  }

  .row {
    min-height: 32px;
  }

  h1 {
    margin-right: 4px;
  }

  .tabs {
    display: flex;
    flex-wrap: wrap;
    column-gap: 22px;
    margin-top: 6px;
    border-bottom: 1px solid var(--line);
  }

  .tabs a {
    margin-bottom: -1px;
    padding: 8px 0;
    border-bottom: 2px solid transparent;
    font-weight: 500;
    text-decoration: none;
  }

  nav a:hover {
    color: var(--text);
  }

  .tabs [aria-current='page'] {
    border-color: var(--accent);
    color: var(--text);
  }
</style>
