<!-- @component The tab with the live map of an object's relations, and the same relations as a table. -->
<script lang="ts">
  import type { MapItem } from '../api/protocol';
  import { queries, stream, type Streamed } from '../api/stream';
  import type { TabProps } from '../object/tabs';
  import { refHref } from '../routes';
  import Mark from '../ui/Mark.svelte';
  import More from '../ui/More.svelte';
  import Notice from '../ui/Notice.svelte';
  import { nameOf, stateOf } from './items';
  import Picture from './Picture.svelte';

  /** The server's limit. Opening another group closes the oldest. */
  const OPEN_GROUPS_MAX = 16;

  let { target }: TabProps = $props();
  let open = $state.raw<string[]>([]);
  let parts = $state.raw<Streamed>({});
  let shown = $state(20);
  const { map, error } = $derived(parts);
  const items = $derived(new Map(map?.items.map((item) => [item.id, item])));
  const edges = $derived(map?.edges.filter(({ from, to }) => items.has(from) && items.has(to)) ?? []);

  $effect(() => stream(queries.relations(target, open), (now) => (parts = now)));

  function toggle(group: string) {
    open = open.includes(group) ? open.filter((id) => id !== group) : [...open, group].slice(-OPEN_GROUPS_MAX);
  }
</script>

{#snippet cells(item: MapItem)}
  {const health = $derived(stateOf(item))}
  <td class="wrap">
    {#if item.type !== 'group'}<span class="muted">{item.kind}</span>{/if}
    {#if item.type === 'object'}<a href={refHref(item)}>{item.name}</a>{:else}<b>{nameOf(item)}</b>{/if}
  </td>
  <td>
    {#if health.text}<Mark {...health} />{/if}
  </td>
{/snippet}

{#if error}
  <Notice>{error.message}</Notice>
{:else if map}
  <section class="card">
    <header>
      <h2>Map</h2>
      <span class="muted">A box leads to the map of its object.</span>
    </header>
    <Picture {map} {toggle} />
    {#if map.isTruncated}<p class="more">The map leaves objects out. Choose one to see all of its relations.</p>{/if}
  </section>
  <section class="card">
    <header><h2>Relations</h2></header>
    {#if edges.length}
      <table aria-label="Relations">
        <thead><tr><th>Object</th><th>State</th><th>Relation</th><th>Related object</th><th>Its state</th></tr></thead>
        <tbody>
          {#each edges.slice(0, shown) as { from, to, relation }}
            <tr>{@render cells(items.get(from)!)}<td>{relation}</td>{@render cells(items.get(to)!)}</tr>
          {/each}
        </tbody>
      </table>
      <More total={edges.length} bind:shown />
    {:else}
      <p class="empty">No object that you may list is related to this one.</p>
    {/if}
  </section>
{:else}
  <p class="empty">{map === null ? 'The server has no map for this object.' : 'Loading…'}</p>
{/if}

<style>
  a,
  b {
    font-weight: 500;
  }
</style>
