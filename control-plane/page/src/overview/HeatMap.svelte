<!-- @component One cell for each node, shaded by a share of its CPU or memory. Arrow keys choose a node; Enter opens it. -->
<script lang="ts">
  import type { NodeRow } from '../api/protocol';
  import { bytes, count, number, percent } from '../format';
  import { router } from '../router.svelte';
  import { objectHref } from '../routes';
  import { cellAt, corner, grid, level, paths, share, total, type Measure, type Resource } from './heat';

  const HEIGHT_MAX_PX = 260;
  const LABELLED_MIN_PX = 36;
  const NAMED_MIN_PX = 70;
  const NAME_CHARACTERS_MAX = 11;

  interface Props {
    rows: NodeRow[];
    resource: Resource;
    measure: Measure;
    /** Index of the chosen node, or -1. */
    chosen: number;
    /** The chosen node in words. */
    description: string;
  }

  let { rows, resource, measure, chosen = $bindable(), description }: Props = $props();
  let width = $state(0);
  const cells = $derived(rows.length);
  const layout = $derived(grid(cells, width, HEIGHT_MAX_PX));
  const drawn = $derived(paths(width ? rows : [], layout, resource, measure));
  const { part, whole, nodes } = $derived(total(rows, resource, measure));
  const title = $derived(measure === 'used' ? 'Used' : 'Allocated');
  const quantity = (value: number) =>
    resource === 'cpu' ? number(+(value / 1000).toFixed(value < 1e5 ? 1 : 0)) : bytes(value * 2 ** 20);

  function point(event: MouseEvent) {
    const { left, top } = (event.currentTarget as Element).getBoundingClientRect();
    const index = cellAt(layout, event.clientX - left, event.clientY - top);
    chosen = index < cells ? index : -1;
  }

  function open() {
    if (rows[chosen]) router.go(objectHref('nodes', '', rows[chosen][0]));
  }

  function press(event: KeyboardEvent) {
    const { columns } = layout;
    const steps: Record<string, number> = {
      ArrowRight: 1,
      ArrowLeft: -1,
      ArrowDown: columns,
      ArrowUp: -columns,
      End: cells,
      Home: -cells,
    };
    if (event.key === 'Enter') open();
    if (!steps[event.key]) return;
    event.preventDefault();
    chosen = Math.max(0, Math.min(cells - 1, chosen + steps[event.key]));
  }
</script>

<figure>
  <figcaption>
    <b>{title}</b>
    <span class="muted">
      {#if whole}{percent(part / whole)} · {quantity(part)} of {quantity(whole)}{resource === 'cpu'
          ? ' cores'
          : ''}{:else}no data{/if}
      {#if whole && nodes < cells}on {count(nodes, 'node')}{/if}
    </span>
  </figcaption>
  <!-- A slider is the role that takes arrow keys and announces one of many values. -->
  <div
    role="slider"
    tabindex="0"
    aria-label="{title} {resource === 'cpu' ? 'CPU' : 'memory'} by node"
    aria-valuemin="1"
    aria-valuemax={cells}
    aria-valuenow={Math.max(0, chosen) + 1}
    aria-valuetext={description || undefined}
    class={{ pointing: chosen >= 0 }}
    bind:clientWidth={width}
    onpointermove={point}
    onpointerleave={() => (chosen = -1)}
    onfocus={() => (chosen = Math.max(0, chosen))}
    onblur={() => (chosen = -1)}
    onclick={(event) => (point(event), open())}
    onkeydown={press}
  >
    <svg width="100%" height={width ? layout.height : 0} aria-hidden="true">
      {#each drawn.levels as d, at}<path {d} fill="var(--heat-{at})" />{/each}
      <path class="unknown" d={drawn.unknown} />
      <path class="down" d={drawn.down} />
      <path class="halo" d={drawn.slashes + drawn.crosses} />
      <path class="cross" d={drawn.crosses} />
      <path class="slash" d={drawn.slashes} />
      {#if layout.side >= LABELLED_MIN_PX}
        {#each rows as row, index}
          {const [x, y] = $derived(corner(layout, index))}
          {const value = $derived(row[1] === 'notReady' ? null : share(row, resource, measure))}
          {const named = $derived(layout.side >= NAMED_MIN_PX)}
          <g
            transform="translate({x + layout.side / 2} {y + layout.side / 2})"
            class={{ strong: level(value ?? 0) > 2 }}
          >
            <text class={{ large: named }} y={named ? 0 : 4}>{value === null ? '–' : percent(value)}</text>
            {#if named}<text y="18">
                {row[0].length > NAME_CHARACTERS_MAX ? `…${row[0].slice(1 - NAME_CHARACTERS_MAX)}` : row[0]}
              </text>{/if}
          </g>
        {/each}
      {/if}
      {#if chosen >= 0}
        {const [x, y] = $derived(corner(layout, chosen))}
        <rect x={x - 1} y={y - 1} width={layout.side + 2} height={layout.side + 2} />
      {/if}
    </svg>
  </div>
</figure>

<style>
  figcaption {
    margin-bottom: 8px;
  }

  b {
    margin-right: 4px;
    font-weight: 600;
  }

  .pointing {
    cursor: pointer;
  }

  div {
    outline-offset: 3px;
  }

  svg {
    display: block;
    overflow: visible;
    font-size: 11px;
    text-anchor: middle;
  }

  g {
    fill: var(--text);
  }

  .strong {
    fill: var(--on-accent);
  }

  .large {
    font-size: 16px;
    font-weight: 600;
  }

  .unknown {
    fill: none;
    stroke: var(--line);
  }

  .down {
    fill: var(--bad-tint);
  }

  .cross {
    stroke: var(--bad);
    stroke-width: 1.5;
  }

  .halo {
    stroke: var(--surface);
    stroke-width: 4;
  }

  .slash {
    stroke: var(--text);
  }

  rect {
    fill: none;
    stroke: var(--text);
    stroke-width: 2;
  }
</style>
