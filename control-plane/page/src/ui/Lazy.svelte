<!-- @component Loads a view's script on first use. A fault in the view stays inside it. -->
<script lang="ts" generics="Props extends Record<string, any>">
  import type { Component } from 'svelte';
  import { messageOf } from '../api/http';
  import Notice from './Notice.svelte';

  let { load, props }: { load: () => Promise<{ default: Component<Props> }>; props: Props } = $props();
  const loader = $derived(load);
</script>

{#snippet failed(error: unknown)}
  <Notice>This view failed: {messageOf(error)}. Reload the page.</Notice>
{/snippet}

{#key loader}
  {#await loader() then { default: View }}
    <svelte:boundary {failed}><View {...props} /></svelte:boundary>
  {:catch error}
    {@render failed(error)}
  {/await}
{/key}
