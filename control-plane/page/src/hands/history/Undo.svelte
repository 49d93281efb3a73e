<!-- @component A button that gives an object an earlier state, after it has shown the difference. -->
<script lang="ts">
  import { can } from '../../api/access.svelte';
  import type { Target } from '../../api/objects';
  import Confirm from '../../ui/Confirm.svelte';
  import { differences } from './changes';
  import Differences from './Differences.svelte';
  import type { Json } from './rules';
  import { restore, revert } from './undo';

  interface Props {
    label: string;
    target: Target;
    /** Absent if the object is deleted. */
    live?: Json;
    wanted: Json;
  }

  let { label, target, live, wanted }: Props = $props();
  /** The states that the dialog shows. They stay when the object changes. */
  let plan = $state.raw<{ seen?: Json; wanted: Json }>();

  const run = () => (plan!.seen ? revert(target, plan!.seen, plan!.wanted) : restore(target, plan!.wanted));
</script>

{#if live ? can('patch', target.kind, target) : can('create', target.kind, { namespace: target.namespace })}
  <Confirm
    {label}
    title="{label}: {target.kind.kind} {target.name}"
    opened={() => (plan = { seen: live, wanted })}
    {run}
  >
    {#if plan?.seen}
      {const found = $derived(differences(plan.seen, plan.wanted))}
      <p>{found.length ? 'These fields change:' : 'The object already has this state.'}</p>
      <Differences differences={found} />
    {:else}
      <p>The object is created again, with a new uid and without an owner. Data in volumes does not come back.</p>
    {/if}
  </Confirm>
{/if}
