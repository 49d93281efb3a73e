<!-- @component A live table of objects with the columns that the server defines. -->
<script lang="ts">
  import { collectionPath, type ApiObject, type Kind } from '../api/objects';
  import { keyOf, LONG_LIST_REFRESH_MS, TABLE, watch, type Watched } from '../api/watch';
  import { count, plural } from '../format';
  import { objectHref } from '../routes';
  import Age from '../ui/Age.svelte';
  import Mark from '../ui/Mark.svelte';
  import More from '../ui/More.svelte';
  import Notice from '../ui/Notice.svelte';
  import { cellTone, matches, parseFilter, sorted, type Order } from './rows';

  const LIST_ITEMS = 500;
  const ROWS_FIRST = 100;
  const TYPING_PAUSE_MS = 200;

  interface Props {
    kind: Kind;
    namespace: string;
    labelSelector?: string;
    fieldSelector?: string;
    /** The heading. Without one, the page's own names the table. */
    title?: string;
    /** The first text of the filter field. */
    filter?: string;
  }

  let { kind, namespace, labelSelector = '', fieldSelector, title, filter = '' }: Props = $props();
  let typed = $derived(filter);
  let settled = $derived(filter);
  let list = $state.raw<Watched<ApiObject>>({});
  let order = $state.raw<Order>();
  let wide = $state(false);
  let rowsMax = $state(ROWS_FIRST);

  const parsed = $derived(parseFilter(settled));
  const labels = $derived([labelSelector, parsed.labelSelector].filter(Boolean).join(','));
  // A short collection is in memory, so typing needs no new request.
  const searched = $derived(list.long ? parsed.words.join(' ') : '');
  const path = $derived(collectionPath(kind, namespace));
  const fields = $derived(fieldSelector);

  $effect(() => {
    const text = typed;
    const timer = setTimeout(() => (settled = text), TYPING_PAUSE_MS);
    return () => clearTimeout(timer);
  });

  $effect(() => {
    const words = searched.split(' ');
    const search = searched ? (row: ApiObject) => matches(row, words) : undefined;
    const query = { labelSelector: labels, fieldSelector: fields, limit: LIST_ITEMS };
    return watch(path, query, (now) => (list = now), { accept: TABLE, search });
  });

  const rows = $derived(sorted(list.items?.filter((row) => matches(row, parsed.words)) ?? [], order));
  const definitions = $derived(list.columns ?? []);
  const statusAt = $derived(definitions.findIndex(({ name }) => name === 'Status'));
  const columns = $derived.by(() => {
    const shown = definitions
      .map(({ name, format, priority }, at) => ({
        name,
        by: (name === 'Age' ? 'age' : at) as Order['by'],
        isName: format === 'name',
        usual: !priority || format === 'name' || name === 'Node',
      }))
      .filter(({ usual }) => usual || wide);
    if (kind.namespaced && !namespace)
      shown.splice(1, 0, { name: 'Namespace', by: 'namespace', isName: false, usual: true });
    return shown;
  });
  const noun = $derived(plural(kind.kind));
</script>

<section class="card" aria-label={title ?? noun}>
  <header>
    {#if title}<h2>{title}</h2>{/if}
    <input type="search" aria-label="Filter {noun}" placeholder="Filter by text or label=value" bind:value={typed} />
    {#if list.items}
      <span class="muted" role="status">
        {list.partial ? 'The first ' : ''}{count(rows.length, kind.kind)}{list.long
          ? `, read again every ${LONG_LIST_REFRESH_MS / 1000} s`
          : ''}{list.partial ? '. The filter searches all.' : ''}
      </span>
    {/if}
    {#if definitions.some(({ priority }) => priority)}
      <button class="push" aria-pressed={wide} onclick={() => (wide = !wide)}>All columns</button>
    {/if}
  </header>
  {#if list.error}
    <div class="body"><Notice>{list.error.message}</Notice></div>
  {:else if rows.length}
    <table aria-label={title ?? noun}>
      <thead>
        <tr>
          {#each columns as { name, by }}
            {const direction = $derived(order?.by !== by ? undefined : order.descending ? 'descending' : 'ascending')}
            <th aria-sort={direction}>
              <button onclick={() => (order = { by, descending: direction === 'ascending' })}>
                {name}<span aria-hidden="true">{direction && (order?.descending ? ' ↓' : ' ↑')}</span>
              </button>
            </th>
          {/each}
        </tr>
      </thead>
      <tbody>
        {#each rows.slice(0, rowsMax) as row (keyOf(row))}
          {const { metadata, cells } = $derived(row)}
          <tr>
            {#each columns as { name, by, isName }}
              {#if isName}
                <th scope="row">
                  <a href={objectHref(kind.id, metadata.namespace, metadata.name)}>{metadata.name}</a>
                </th>
              {:else if by === 'age'}
                <td class="muted"><Age since={metadata.creationTimestamp} /></td>
              {:else if by === 'namespace'}
                <td class="muted">{metadata.namespace}</td>
              {:else}
                {const text = $derived(String(cells[by] ?? '<none>'))}
                {const tone = $derived(cellTone(name, text, cells[statusAt]))}
                <td class={{ long: text.length > 40 }}>
                  {#if tone}<Mark {tone} {text} />{:else if text === '<none>'}<span class="muted">
                      –
                    </span>{:else}{text}{/if}
                </td>
              {/if}
            {/each}
          </tr>
        {/each}
      </tbody>
    </table>
    <More total={rows.length} bind:shown={rowsMax} />
  {:else}
    <p class="empty">
      {#if !list.items}Loading…{:else if settled}No {noun} match the filter.{:else}No {noun}{namespace &&
        kind.namespaced
          ? ` in ${namespace}`
          : ''}.{/if}
    </p>
  {/if}
</section>

<style>
  input {
    width: 17rem;
  }

  h2 {
    margin-right: 8px;
  }

  th button {
    min-height: 24px;
    padding: 0;
    border: 0;
    background: none;
  }

  thead th {
    padding-block: 3px;
  }

  tbody :is(th, td) {
    white-space: nowrap;
  }

  tbody td.long {
    min-width: 20rem;
    white-space: normal;
    overflow-wrap: anywhere;
  }
</style>
