<!-- @component The tab that tells why an object is pending, not ready or not deleted, as `trireme why` does. -->
<script lang="ts">
  import { can } from '../api/access.svelte';
  import { send } from '../api/http';
  import { objectPath, PODS } from '../api/objects';
  import type { Why } from '../api/protocol';
  import type { Loaded } from '../api/resume';
  import type { TabProps } from '../object/tabs';
  import { objectHref } from '../routes';
  import Mark from '../ui/Mark.svelte';
  import Notice from '../ui/Notice.svelte';
  import { HEALTH_TONES } from '../ui/tone';
  import { followWhy } from './ask';
  import Connection from './Connection.svelte';
  import Deletion from './Deletion.svelte';
  import Funnel from './Funnel.svelte';
  import Unseen from './Unseen.svelte';

  const LOG_LINES = 8;
  const LOG_BYTES_MAX = 4096;

  let { target, object }: TabProps = $props();
  let answer = $state.raw<Loaded<Why>>({});
  let log = $state('');
  const why = $derived(answer.value);

  $effect(() => followWhy(target, (now) => (answer = now)));

  $effect(() => {
    const { namespace } = target;
    if (!why?.log || !can('get', PODS, { namespace, subresource: 'log' })) return void (log = '');
    const { pod, container, previous } = why.log;
    const abort = new AbortController();
    const query = { container, previous, tailLines: LOG_LINES, limitBytes: LOG_BYTES_MAX };
    send(objectPath({ kind: PODS, namespace, name: pod }, 'log'), { query, accept: '*/*', signal: abort.signal })
      .then((response) => response.text())
      .then((text) => (log = text.trimEnd()))
      // The answer is complete without the log.
      .catch(() => {});
    return () => abort.abort();
  });
</script>

{#if answer.error}
  <Notice>{answer.error.message}</Notice>
{:else if why}
  <section class="card {HEALTH_TONES[why.object.health]}" aria-label="Answer">
    <div class="body stack">
      <h2 class="wrap" aria-live="polite">
        <Mark tone={HEALTH_TONES[why.object.health]} /><span>{target.name} {why.summary}</span>
      </h2>
      {#if why.facts.length}
        <ul>
          {#each why.facts as fact}<li class="wrap">{fact}</li>{/each}
        </ul>
      {/if}
      {#if why.log && log}
        <div class="indented">
          <p class="muted">
            End of the log of {why.log.container} in
            <a href={objectHref('pods', target.namespace, why.log.pod, 'logs')}>{why.log.pod}</a>
          </p>
          <pre>{log}</pre>
        </div>
      {/if}
      {#if why.help}<p class="indented wrap"><strong>Try:</strong> {why.help}</p>{/if}
    </div>
    <Unseen unseen={why.unseen} />
  </section>
  {#if why.funnel}<Funnel funnel={why.funnel} />{/if}
  {#if why.deletion}<Deletion deletion={why.deletion} />{/if}
{:else}
  <p class="empty">Loading…</p>
{/if}
{#if target.kind.id === 'pods' && object.status?.podIP}<Connection {target} />{/if}

<style>
  section {
    border-left: 3px solid var(--tone);
  }

  .stack {
    gap: 10px;
  }

  h2 {
    display: grid;
    grid-template-columns: 26px minmax(0, 1fr);
    font-size: 1rem;
  }

  ul {
    padding-left: 42px;
  }

  .indented {
    margin-left: 26px;
  }

  pre {
    margin-top: 4px;
  }
</style>
