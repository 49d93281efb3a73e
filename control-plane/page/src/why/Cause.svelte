<!-- @component The answer why in one sentence, with a link to all of it. -->
<script lang="ts">
  import type { Target } from '../api/objects';
  import type { Why } from '../api/protocol';
  import { objectHref } from '../routes';
  import Notice from '../ui/Notice.svelte';
  import type { Tone } from '../ui/tone';
  import { followWhy } from './ask';

  let { target, tone }: { target: Target; tone: Tone } = $props();
  let why = $state.raw<Why>();

  $effect(() => followWhy(target, ({ value }) => (why = value)));
</script>

{#if why}
  <Notice {tone}>
    {target.name}
    {why.summary}.
    <a class="nowrap" href={objectHref(target.kind.id, target.namespace, target.name, 'why')}>Show why</a>
  </Notice>
{/if}
