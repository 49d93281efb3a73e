<!-- @component The scheduler's filters as a funnel. Each band lies beside its row of the table. -->
<script lang="ts">
  import type { Funnel } from '../api/protocol';
  import { number } from '../format';
  import Mark from '../ui/Mark.svelte';
  import { bands, trapezoid } from './funnel';

  let { funnel }: { funnel: Funnel } = $props();
</script>

{#snippet band(before: number, after: number, left: number)}
  <td class="picture">
    <svg viewBox="0 0 100 1" preserveAspectRatio="none" aria-hidden="true">
      <path class="lost" d={trapezoid(before, after)} />
      <path d={trapezoid(after, after)} />
    </svg>
    <span class={{ none: !left }}>
      {#if left}{number(left)}{:else}<Mark tone="bad" text="0" />{/if}
    </span>
  </td>
{/snippet}

<section class="card">
  <header>
    <h2>From all nodes to none</h2>
    <span class="muted">The scheduler's filters, in their order</span>
  </header>
  <table aria-label="From all nodes to none">
    <thead><tr><th class="centre">Nodes left</th><th class="number">Excluded</th><th>Reason</th></tr></thead>
    <tbody>
      <tr>
        {@render band(100, funnel.nodes && 100, funnel.nodes)}<td></td><td class="muted">All nodes of the cluster</td>
      </tr>
      {#each bands(funnel) as { text, excluded, remaining, before, after }}
        <tr>
          {@render band(before, after, remaining)}
          <td class="number"><strong>{number(excluded)}</strong></td>
          <td class="wrap">{text}</td>
        </tr>
      {/each}
    </tbody>
  </table>
</section>

<style>
  tbody td {
    height: 52px;
    vertical-align: middle;
  }

  .centre {
    padding-inline: 0;
    text-align: center;
  }

  .picture {
    position: relative;
    width: 46%;
    padding: 0;
    text-align: center;
  }

  .number {
    width: 6rem;
  }

  svg {
    position: absolute;
    top: 0;
    left: 24px;
    width: calc(100% - 48px);
    height: 100%;
    fill: var(--heat-2);
  }

  .lost {
    fill: var(--heat-0);
  }

  td > span {
    position: relative;
    padding: 2px 10px;
    border-radius: 1em;
    background: var(--surface);
    box-shadow: 0 0 0 1px var(--line-strong);
    font-weight: 600;
  }

  td > .none {
    background: var(--bad-tint);
    box-shadow: 0 0 0 1px var(--bad);
  }
</style>
