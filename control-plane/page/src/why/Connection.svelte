<!-- @component Follows a pod's connection through name, service, policies and endpoints. No packet is sent. -->
<script lang="ts">
  import { request } from '../api/http';
  import type { Target } from '../api/objects';
  import { CONNECTION_PATH, type Connection } from '../api/protocol';
  import { poll, type Loaded } from '../api/resume';
  import { router } from '../router.svelte';
  import { objectHref } from '../routes';
  import Mark from '../ui/Mark.svelte';
  import More from '../ui/More.svelte';
  import Notice from '../ui/Notice.svelte';
  import { WHY_REFRESH_MS } from './ask';
  import Chain, { type Step } from './Chain.svelte';
  import Unseen from './Unseen.svelte';

  const OUTCOMES = {
    open: { title: 'Connects', tone: 'good' },
    partly: { title: 'Partly blocked', tone: 'warn' },
    stopped: { title: 'Stopped', tone: 'bad' },
    unknown: { title: 'Result', tone: 'idle' },
  } as const;
  const VERDICTS = {
    true: { text: 'Allowed', tone: 'good' },
    false: { text: 'Blocked', tone: 'bad' },
    null: { text: 'Unknown', tone: 'idle' },
  } as const;

  let { target }: { target: Target } = $props();
  const asked = $derived(router.query.get('to') ?? '');
  let typed = $derived(asked);
  let answer = $state.raw<Loaded<Connection>>({});
  let shown = $state(8);

  $effect(() => {
    const query = { namespace: target.namespace, pod: target.name, target: asked };
    answer = {};
    if (!asked) return;
    const ask = (signal: AbortSignal) => request<Connection>(CONNECTION_PATH, { query, signal });
    return poll(ask, WHY_REFRESH_MS, (now) => (answer = now));
  });

  function submit(event: Event) {
    event.preventDefault();
    router.go(
      `${objectHref('pods', target.namespace, target.name, 'why')}?${new URLSearchParams({ to: typed.trim() })}`,
    );
  }

  const steps = ({ steps, outcome, result }: Connection): Step[] => [
    ...steps.map(({ name, text }) => ({ title: name, text, tone: 'good' }) as const),
    { ...OUTCOMES[outcome], text: result },
  ];
</script>

<section class="card">
  <header>
    <h2>Can this pod connect?</h2>
    <form class="row push" onsubmit={submit}>
      <input aria-label="Target" placeholder="service, service.namespace:80 or pod/NAME:8080" bind:value={typed} />
      <button>Check</button>
    </form>
  </header>
  {#if answer.error}
    <div class="body"><Notice>{answer.error.message}</Notice></div>
  {:else if answer.value}
    {const { endpoints, unseen } = $derived(answer.value)}
    <Chain label="Way of the connection" steps={steps(answer.value)} />
    {#if endpoints.length}
      <table aria-label="Endpoints">
        <thead><tr><th>Endpoint</th><th>Result</th><th>Pod</th><th>Node</th><th>Policies</th></tr></thead>
        <tbody>
          {#each endpoints.slice(0, shown) as { address, pod, node, policies, isAllowed }}
            {const [namespace, name] = $derived(pod.split('/'))}
            <tr>
              <th scope="row" class="nowrap">{address}</th>
              <td><Mark {...VERDICTS[`${isAllowed}`]} /></td>
              <td class="nowrap">
                {#if name}<a href={objectHref('pods', namespace, name)}>{name}</a>{:else}–{/if}
              </td>
              <td class="nowrap">{node}</td>
              <td class="wrap">{policies}</td>
            </tr>
          {/each}
        </tbody>
      </table>
      <More total={endpoints.length} order="blocked first" bind:shown />
    {/if}
    <Unseen {unseen} />
  {:else}
    <p class="body muted">Name a target to see the way through DNS, service and network policies. No packet is sent.</p>
  {/if}
</section>

<style>
  input {
    width: min(24rem, 60vw);
  }
</style>
