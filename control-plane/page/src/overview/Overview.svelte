<!-- @component The first screen: alarms, figures, pods in trouble, nodes, servers and recent changes. -->
<script lang="ts">
  import type { NodeRow } from '../api/protocol';
  import { queries, stream, type Streamed } from '../api/stream';
  import { listHref } from '../routes';
  import { clock } from '../ui/clock.svelte';
  import Mark from '../ui/Mark.svelte';
  import Notice from '../ui/Notice.svelte';
  import Changes from './Changes.svelte';
  import { backupFigure, hasLeader, healthFigure, nodeFigure, serverFigure, type Figure } from './figures';
  import { Nodes } from './heat';
  import NodesCard from './NodesCard.svelte';
  import Servers from './Servers.svelte';
  import Troubled from './Troubled.svelte';

  let { namespace }: { namespace: string } = $props();
  let parts = $state.raw<Streamed>({});
  const { cluster, overview, changes, error, nodes: lastChanges } = $derived(parts);
  const nodes = new Nodes();
  const rows: NodeRow[] | undefined = $derived(lastChanges ? nodes.rows() : undefined);

  $effect(() =>
    stream(
      queries.overview(namespace),
      (now) => (parts = now),
      (frame) => frame.nodes && nodes.apply(frame.nodes),
    ),
  );
</script>

{#snippet figure(title: string, { value, unit, tone, note }: Figure, kind?: string)}
  <li class="card">
    {#if kind}<a href={listHref(kind)}>{title}</a>{:else}<span>{title}</span>{/if}
    <p><b>{value}</b> <span class="muted">{unit}</span></p>
    <Mark {tone} text={note} />
  </li>
{/snippet}

<h1>
  Overview{#if namespace}<span class="muted">&nbsp;of {namespace}</span>{/if}
</h1>

{#if error}<Notice>{error.message}</Notice>{/if}
{#if cluster && !hasLeader(cluster)}
  <Notice>The cluster has no leader. This is its last known state, and changes fail.</Notice>
{/if}
{#each cluster?.alarms ?? [] as { kind, server, cause, remedy }}
  <Notice><strong>Alarm {kind}{server && ` on ${server}`}:</strong> {cause}<br />{remedy}</Notice>
{/each}

{#if overview}
  <ul aria-label="Figures">
    {@render figure('Pods', healthFigure(overview.pods), 'pods')}
    {@render figure('Workloads', healthFigure(overview.workloads), 'deployments.apps')}
    {#if rows}{@render figure('Nodes', nodeFigure(rows), 'nodes')}{/if}
    {#if cluster}
      {@render figure('Servers', serverFigure(cluster))}
      {@render figure('Last verified backup', backupFigure(cluster.backup, clock.nowMs))}
    {/if}
  </ul>
  {#if overview.troubled.length}<Troubled pods={overview.troubled} />{/if}
  {#if rows}<NodesCard {rows} />{/if}
  <div class="pair">
    {#if cluster}<Servers servers={cluster.servers} />{/if}
    <Changes changes={changes ?? []} />
  </div>
{:else if !error}
  <p class="empty">Loading…</p>
{/if}

<style>
  h1 span {
    font-weight: 400;
  }

  ul {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(11rem, 1fr));
    gap: var(--gap);
    padding: 0;
  }

  li {
    position: relative;
    display: grid;
    padding: 10px var(--gap) 12px;
  }

  li > :first-child {
    color: var(--muted);
    font-weight: 500;
    text-decoration: none;
  }

  li:has(a):hover {
    border-color: var(--line-strong);
  }

  a::after {
    position: absolute;
    inset: 0;
    content: '';
  }

  b {
    margin-right: 2px;
    font-size: 1.5rem;
    font-weight: 600;
    letter-spacing: -0.02em;
  }
</style>
