<!-- @component A terminal in a container. It starts only by a click, so that a link cannot run a command. -->
<script lang="ts">
  import type { TabProps } from '../object/tabs';
  import Notice from '../ui/Notice.svelte';
  import { sources } from './logs/sources';
  import { SHELL, type Ending } from './terminal/exec';
  import Session from './terminal/Session.svelte';

  let { target, object }: TabProps = $props();
  let chosen = $state<string>();
  let commandLine = $state('');
  let started = $state.raw<{ container: string; command: string[] }>();
  let ending = $state.raw<Ending>();
  const running = $derived(sources([object], '', false).filter(({ isRunning }) => isRunning));
  const isOpen = $derived(!!started && !ending);

  function toggle(event: Event) {
    event.preventDefault();
    const command = commandLine.trim() ? commandLine.trim().split(/\s+/) : SHELL;
    [started, ending] = [isOpen ? undefined : { container: chosen ?? running[0].container, command }, undefined];
  }
</script>

{#if ending}
  <Notice tone={ending.isRefused ? 'bad' : 'idle'}>
    {ending.message}
    {#if ending.isRefused}
      If the image has no shell, add a container with one:
      <code>trireme debug pod -it -n {target.namespace} {target.name} --image busybox</code>
    {/if}
  </Notice>
{/if}
<section class="card">
  <header>
    <h2>Terminal</h2>
    {#if isOpen}<span class="muted">Shift+Tab leaves it. Ctrl+Shift+V pastes.</span>{/if}
    {#if running.length || isOpen}
      <form class="row push" onsubmit={toggle}>
        <select aria-label="Container" bind:value={chosen} disabled={isOpen}>
          {#each running as { container } (container)}<option>{container}</option>{/each}
        </select>
        <input
          aria-label="Command"
          placeholder="Command (default: a shell)"
          bind:value={commandLine}
          disabled={isOpen}
        />
        <button class={{ primary: !isOpen }}>{isOpen ? 'Disconnect' : 'Connect'}</button>
      </form>
    {/if}
  </header>
  {#if started}
    {#key started}<Session pod={target} {...started} ended={(how) => (ending = how)} />{/key}
  {:else}
    <p class="empty">
      {running.length
        ? 'Connect to start a shell in the container. The audit log records it.'
        : 'No container is running.'}
    </p>
  {/if}
</section>
