<!-- @component Heat maps of allocated and used resources, with a table of the same nodes. -->
<script lang="ts">
  import type { NodeRow } from '../api/protocol';
  import { count, percent } from '../format';
  import { objectHref } from '../routes';
  import Mark from '../ui/Mark.svelte';
  import More from '../ui/More.svelte';
  import { LEVELS, mostNotable, share, type Measure, type Resource } from './heat';
  import HeatMap from './HeatMap.svelte';

  const ROWS_FIRST = 8;
  const MEASURES: Measure[] = ['allocated', 'used'];
  const STATES = {
    ready: { tone: 'good', text: 'Ready' },
    cordoned: { tone: 'warn', text: 'Cordoned' },
    notReady: { tone: 'bad', text: 'Not ready' },
  } as const;

  let { rows }: { rows: NodeRow[] } = $props();
  let resource = $state<Resource>('cpu');
  let chosen = $state(-1);
  let rowsMax = $state(ROWS_FIRST);

  function shareText(row: NodeRow, measure: Measure) {
    const value = share(row, resource, measure);
    return value === null ? '–' : percent(value);
  }

  const description = $derived.by(() => {
    const row = rows[chosen];
    if (!row) return '';
    const shares = MEASURES.map((measure) => `${shareText(row, measure)} ${measure}`);
    return `${row[0]}: ${[STATES[row[1]].text, ...shares, ...(row[8] === null ? [] : [count(row[8], 'pod')])].join(', ')}`;
  });
</script>

<section class="card" aria-label="Nodes">
  <header>
    <h2>Nodes</h2>
    <span class="muted push wrap">{description}</span>
    <button aria-pressed={resource === 'cpu'} onclick={() => (resource = 'cpu')}>CPU</button>
    <button aria-pressed={resource === 'memory'} onclick={() => (resource = 'memory')}>Memory</button>
  </header>
  {#if rows.length}
    <div class="beside">
      <div class="body maps">
        {#each MEASURES as measure}<HeatMap {rows} {resource} {measure} {description} bind:chosen />{/each}
        <p class="legend">
          {#each { length: LEVELS }, at}
            <span>
              <i style:background="var(--heat-{at})"></i>{at < LEVELS - 1
                ? `< ${percent((at + 1) / LEVELS)}`
                : `≥ ${percent(at / LEVELS)}`}
            </span>
          {/each}
          <span>╱ cordoned</span><span>╳ not ready</span>
        </p>
      </div>
      <div class="table">
        <table aria-label="Nodes">
          <thead>
            <tr>
              <th>Node</th><th>State</th><th class="number">Allocated</th><th class="number">Used</th><th
                class="number"
              >
                Pods
              </th>
            </tr>
          </thead>
          <tbody>
            {#each mostNotable(rows, resource, rowsMax) as row (row[0])}
              <tr>
                <th scope="row" class="wrap"><a href={objectHref('nodes', '', row[0])}>{row[0]}</a></th>
                <td><Mark {...STATES[row[1]]} /></td>
                {#each MEASURES as measure}<td class="number">{shareText(row, measure)}</td>{/each}
                <td class="number">{row[8] ?? '–'}</td>
              </tr>
            {/each}
          </tbody>
        </table>
        <More total={rows.length} order="worst first" bind:shown={rowsMax} />
      </div>
    </div>
  {:else}
    <p class="empty">The cluster has no nodes. <code>trireme install agent --help</code> tells how to add one.</p>
  {/if}
</section>

<style>
  .beside {
    display: grid;
    grid-template-columns: minmax(0, 1fr) minmax(26rem, 36%);
  }

  .maps {
    display: grid;
    grid-template-columns: repeat(2, minmax(0, 1fr));
    align-content: space-between;
    gap: 12px 24px;
  }

  .legend {
    grid-column: span 2;
  }

  .table {
    border-left: 1px solid var(--line);
  }

  @media (width < 70rem) {
    .beside {
      display: block;
    }

    .table {
      border: 0;
    }
  }
</style>
