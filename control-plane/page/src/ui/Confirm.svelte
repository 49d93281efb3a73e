<!-- @component A button that asks in a dialog before it acts. An error of `run` stays in the dialog. -->
<script lang="ts">
  import type { Snippet } from 'svelte';
  import { messageOf } from '../api/http';
  import Notice from './Notice.svelte';

  interface Props {
    /** Text of the button, and of the one that confirms. */
    label: string;
    title: string;
    run: () => Promise<unknown>;
    opened?: () => void;
    children: Snippet;
  }

  let { label, title, run, opened, children }: Props = $props();
  let open = $state(false);
  let running = $state(false);
  let error = $state('');
  let dialog = $state<HTMLDialogElement>();

  $effect(() => dialog?.showModal());

  function show() {
    error = '';
    opened?.();
    open = true;
  }

  async function submit(event: Event) {
    event.preventDefault();
    running = true;
    try {
      await run();
      dialog?.close();
    } catch (thrown) {
      error = messageOf(thrown);
    }
    running = false;
  }
</script>

<button onclick={show}>{label}</button>
{#if open}
  <dialog bind:this={dialog} aria-label={title} onclose={() => (open = false)}>
    <form class="stack" onsubmit={submit}>
      <h2 class="wrap">{title}</h2>
      {@render children()}
      {#if error}<Notice>{error}</Notice>{/if}
      <div class="row">
        <button type="button" class="push" onclick={() => dialog?.close()}>Cancel</button>
        <button class="primary" disabled={running}>{label}</button>
      </div>
    </form>
  </dialog>
{/if}

<style>
  dialog {
    width: min(30rem, 92vw);
    padding: 20px;
    font-weight: 400;
    text-align: left;
    white-space: normal;
  }

  h2 {
    font-size: 1rem;
  }
</style>
