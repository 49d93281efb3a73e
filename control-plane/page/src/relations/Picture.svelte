<!-- @component A map of objects in columns. Pointing at a box, or giving it the focus, emphasizes its links. -->
<script lang="ts">
  import type { RelationMap } from '../api/protocol';
  import Item from './Item.svelte';
  import { heightOf } from './items';
  import { layout, routePath } from './layout';

  const WIDTH_MIN_PX = 144;
  const WIDTH_MAX_PX = 250;
  const GAP_PX = 62;

  let { map, toggle }: { map: RelationMap; toggle: (group: string) => void } = $props();
  let room = $state(0);
  let pointed = $state('');
  const items = $derived(new Map(map.items.map((item) => [item.id, item])));
  const placed = $derived(
    layout(
      [...items.values()].map((item) => ({ id: item.id, height: heightOf(item) })),
      map.edges,
    ),
  );
  const width = $derived(
    Math.floor(Math.max(WIDTH_MIN_PX, Math.min(WIDTH_MAX_PX, (room + GAP_PX) / placed.columns - GAP_PX))),
  );
  /** Links that meet in one box share a label. */
  const labels = $derived(
    new Set(new Map(placed.routes.map((route) => [route.link.to + route.link.relation, route])).values()),
  );
  const fanIn = $derived(Map.groupBy([...labels], ({ link }) => link.to));
  /** A label lies on the side of its link from which the link bends away. */
  const labelY = (y: number, otherY: number) => (otherY < y ? y + 15 : y - 7);
</script>

<div class="frame">
  <div bind:clientWidth={room}></div>
  <div
    class="map"
    role="group"
    aria-label="Map"
    style:width="{placed.columns * (width + GAP_PX) - GAP_PX}px"
    style:height="{placed.height}px"
  >
    <svg aria-hidden="true">
      {#each placed.routes as route}
        {const { link, column, ys } = $derived(route)}
        {const end = $derived((column + ys.length - 1) * (width + GAP_PX))}
        <!-- Different relations into one box have their labels at their sources. -->
        {const atSource = $derived(fanIn.get(link.to)!.length > 1)}
        <g class={{ near: pointed === link.from || pointed === link.to }}>
          <path class={{ loose: link.relation !== 'owns' }} d={routePath(column, ys, width, GAP_PX)} />
          <path d="M{end - 6} {ys.at(-1)! - 4}l5 4l-5 4" />
          {#if atSource}
            <text x={column * (width + GAP_PX) + width + 6} y={labelY(ys[0], ys[1])}>{link.relation}</text>
          {:else if labels.has(route)}
            <text x={end - 8} y={labelY(ys.at(-1)!, ys.at(-2)!)} text-anchor="end">{link.relation}</text>
          {/if}
        </g>
      {/each}
    </svg>
    {#each placed.boxes as { id, column, y, height } (id)}
      <div
        class="place"
        role="presentation"
        style:left="{column * (width + GAP_PX)}px"
        style:top="{y}px"
        style:width="{width}px"
        style:height="{height}px"
        onpointerenter={() => (pointed = id)}
        onpointerleave={() => (pointed = '')}
        onfocusin={() => (pointed = id)}
        onfocusout={() => (pointed = '')}
      >
        <Item item={items.get(id)!} isRoot={id === map.root} toggle={() => toggle(id)} />
      </div>
    {/each}
  </div>
</div>

<style>
  .frame {
    max-height: 78vh;
    padding: 28px 20px;
    overflow: auto;
    background: radial-gradient(var(--line) 1px, transparent 1px) 0 0 / 16px 16px;
  }

  .map {
    position: relative;
    margin: auto;
  }

  svg,
  .place {
    position: absolute;
  }

  svg {
    width: 100%;
    height: 100%;
    overflow: visible;
  }

  g {
    color: var(--muted);
  }

  path {
    fill: none;
    stroke: currentColor;
    opacity: 0.7;
  }

  .loose {
    stroke-dasharray: 4 3;
  }

  .near {
    color: var(--accent);
    stroke-width: 2;
  }

  text {
    fill: currentColor;
    stroke: var(--surface);
    stroke-width: 4;
    font-size: 11px;
    paint-order: stroke;
  }
</style>
