<!-- @component Old and new pods over time: their numbers as an area, and one row for each pod. -->
<script lang="ts">
  import { duration, number } from '../format';
  import { objectHref } from '../routes';
  import Mark from '../ui/Mark.svelte';
  import More from '../ui/More.svelte';
  import Name from '../ui/Name.svelte';
  import { area, phases, place, ticks, within, type Lane, type Life, type Sample, type Span } from './timeline';

  const DAY_MS = 86_400_000;
  const TIME = new Intl.DateTimeFormat('en-GB', { timeStyle: 'medium' });
  const DATE = new Intl.DateTimeFormat('en-GB', { day: 'numeric', month: 'short', hour: 'numeric', minute: 'numeric' });

  interface Props {
    namespace: string;
    /** In the order of the rows. */
    lives: Lane[];
    samples: Sample[];
    span: Span;
    wanted: number;
  }

  let { namespace, lives, samples, span, wanted }: Props = $props();
  let shown = $state(24);
  const drawn = $derived(within(samples, span));
  const now = $derived(samples.at(-1));
  const ready = (sample: Sample) => sample.oldReady + sample.newReady;
  const all = (sample: Sample) => ready(sample) + sample.notReady;
  const top = $derived(Math.max(1, wanted, ...drawn.map(all)) * 1.15);
  const moments = $derived(ticks(span).filter((moment) => place(span, moment) > 4 && place(span, moment) < 96));
  const format = $derived(span.to - span.from > DAY_MS ? DATE : TIME);

  /** The picture of a row in words. */
  function story({ created, ready, stopping }: Life) {
    const start = `Created ${TIME.format(created)}, ${ready ? `ready after ${duration(ready - created)}` : 'not seen ready'}`;
    return stopping ? `${start}, deleted ${TIME.format(stopping)}` : start;
  }
</script>

<div class="chart">
  <table class="now" aria-label="Pods now">
    <tbody>
      <tr>
        <th scope="row"><i class="starting"></i>Starting or stopping</th><td class="number">
          {number(now?.notReady ?? 0)}
        </td>
      </tr>
      <tr>
        <th scope="row"><i class="ready"></i>New and ready</th><td class="number">{number(now?.newReady ?? 0)}</td>
      </tr>
      <tr>
        <th scope="row"><i class="ready old"></i>Old and ready</th><td class="number">{number(now?.oldReady ?? 0)}</td>
      </tr>
      <tr><th scope="row"><i class="wanted"></i>Wanted</th><td class="number">{number(wanted)}</td></tr>
    </tbody>
  </table>
  <svg
    viewBox="0 {-top} 100 {top}"
    preserveAspectRatio="none"
    role="img"
    aria-label="Numbers of old and new pods over time"
  >
    {#each moments as moment}<path class="rule" d="M{place(span, moment)} 0V{-top}" />{/each}
    <path class="others" d={area(drawn, span, all)} />
    <path class="new" d={area(drawn, span, ready)} />
    <path class="old" d={area(drawn, span, ({ oldReady }) => oldReady)} />
    <path class="goal" d="M0 {-wanted}H100" />
  </svg>
</div>

<table class="lanes" aria-label="Pods over time">
  <colgroup><col class="name" /><col class="revision" /><col class="state" /><col /></colgroup>
  <thead>
    <tr>
      <th>Pod</th><th>Revision</th><th>State</th>
      <th class="track">
        <span class="unseen">Life</span>
        <div aria-hidden="true">
          {#each moments as moment}<span style:left="{place(span, moment)}%">{format.format(moment)}</span>{/each}
        </div>
      </th>
    </tr>
  </thead>
  <tbody>
    {#each lives.slice(0, shown) as life (life.uid)}
      <tr>
        <th scope="row" class={{ muted: life.gone }} title={life.name}>
          {#if life.gone}<Name name={life.name} />{:else}
            <a href={objectHref('pods', namespace, life.name, life.health.tone === 'good' ? '' : 'why')}>
              <Name name={life.name} />
            </a>
          {/if}
        </th>
        <td class={{ muted: !life.isNew }}>{life.isNew ? 'new' : 'old'}{life.revision && ` #${life.revision}`}</td>
        <td><Mark {...life.health} /></td>
        <td class="track" title={story(life)}>
          <span class="unseen">{story(life)}</span>
          <div>
            {#each phases(life).filter(({ to }) => to >= span.from) as { phase, from, to }}
              <i
                class={[phase, { old: !life.isNew }]}
                style:left="{place(span, from)}%"
                style:right="{100 - place(span, to)}%"
              ></i>
            {/each}
          </div>
        </td>
      </tr>
    {/each}
  </tbody>
</table>
<More total={lives.length} bind:shown />
{#if lives.length}
  <p class="legend more">
    <span><i class="starting"></i>not ready</span><span><i class="ready"></i>ready</span><span>
      <i class="stopping old"></i>stopping
    </span>
  </p>
{/if}

<style>
  .chart {
    display: grid;
    grid-template-columns: 29rem minmax(0, 1fr);
    align-items: center;
    min-width: 52rem;
    padding: 12px var(--gap) 0 0;
  }

  .now {
    width: 17rem;
  }

  .now tr {
    border: 0;
  }

  .now th {
    font-weight: 400;
  }

  .now :is(th, td) {
    padding-block: 3px;
  }

  .now td {
    font-weight: 600;
  }

  .now i {
    display: inline-block;
    width: 14px;
    height: 10px;
    margin-right: 8px;
  }

  svg {
    width: 100%;
    height: 128px;
    border-bottom: 1px solid var(--line-strong);
  }

  path {
    vector-effect: non-scaling-stroke;
  }

  .rule {
    stroke: var(--line);
  }

  .others {
    fill: var(--heat-0);
    stroke: var(--heat-2);
  }

  .new {
    fill: var(--heat-3);
  }

  path.old {
    fill: var(--line-strong);
  }

  .goal {
    stroke: var(--text);
    stroke-dasharray: 4 3;
  }

  .lanes {
    min-width: 52rem;
    table-layout: fixed;
  }

  .name {
    width: 14rem;
  }

  .revision {
    width: 5rem;
  }

  .state {
    width: 10rem;
  }

  .lanes :is(th, td) {
    position: relative;
    height: 26px;
    padding-block: 0;
    overflow: hidden;
    text-overflow: ellipsis;
    vertical-align: middle;
    white-space: nowrap;
  }

  .lanes .track {
    padding-left: 0;
  }

  .track div {
    position: relative;
    height: 18px;
  }

  .track div > * {
    position: absolute;
  }

  .track div span {
    translate: -50%;
  }

  .track i {
    top: 4px;
    min-width: 3px;
    height: 10px;
  }

  i {
    --ink: var(--heat-3);
    border-radius: 2px;
  }

  i.old {
    --ink: var(--line-strong);
  }

  .ready {
    background: var(--ink);
  }

  .starting,
  .unready {
    background: var(--heat-0);
    box-shadow: inset 0 0 0 1px var(--ink);
  }

  .stopping {
    background: repeating-linear-gradient(-55deg, var(--ink) 0 2px, transparent 2px 5px);
  }

  .now .wanted {
    height: 5px;
    border-top: 1px dashed var(--text);
    border-radius: 0;
  }

  .legend {
    justify-content: end;
    padding-block: 8px;
  }
</style>
