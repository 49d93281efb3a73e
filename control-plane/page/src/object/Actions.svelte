<!-- @component The buttons that change a workload or a node. Each appears only for a caller who may use it. -->
<script lang="ts">
  import { can } from '../api/access.svelte';
  import { messageOf } from '../api/http';
  import { count } from '../format';
  import Confirm from '../ui/Confirm.svelte';
  import { mergePatch } from './patch';
  import { hasRollout, type TabProps } from './tabs';

  const RESTARTED_AT = 'kubectl.kubernetes.io/restartedAt';

  let { target, object, failed }: TabProps & { failed: (message: string) => void } = $props();
  let replicas = $state(0);
  const { kind, name } = $derived(target);
  const { paused, unschedulable, replicas: wanted } = $derived(object.spec ?? {});

  function toggle(spec: object) {
    failed('');
    mergePatch(target, { spec }).catch((error) => failed(messageOf(error)));
  }

  const restart = () =>
    mergePatch(target, {
      spec: { template: { metadata: { annotations: { [RESTARTED_AT]: new Date().toISOString() } } } },
    });
</script>

{#if kind.subresources.includes('scale') && can('patch', kind, { ...target, subresource: 'scale' })}
  <Confirm
    label="Scale"
    title="Scale {name}"
    opened={() => (replicas = wanted ?? 1)}
    run={() => mergePatch(target, { spec: { replicas } }, 'scale')}
  >
    <label class="row">Replicas <input type="number" min="0" required bind:value={replicas} /></label>
    {#if replicas < wanted}<p class="muted">This deletes {count(wanted - replicas, 'pod')}.</p>{/if}
  </Confirm>
{/if}
{#if hasRollout(target) && can('patch', kind, target)}
  {#if !paused}
    <Confirm label="Restart" title="Restart {name}" run={restart}>
      <p>A rollout replaces all pods, as after a change of the template.</p>
    </Confirm>
  {/if}
  {#if kind.id === 'deployments.apps'}
    <button class={{ primary: paused }} onclick={() => toggle({ paused: !paused })}>
      {paused ? 'Resume' : 'Pause'}
    </button>
  {/if}
{/if}
{#if kind.id === 'nodes' && can('patch', kind, target)}
  <button onclick={() => toggle({ unschedulable: !unschedulable })}>{unschedulable ? 'Uncordon' : 'Cordon'}</button>
{/if}
