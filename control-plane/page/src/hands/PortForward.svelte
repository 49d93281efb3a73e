<!-- @component Commands that bring the ports of an object to the user's machine. A page cannot listen on a port itself. -->
<script lang="ts">
  import type { TabProps } from '../object/tabs';
  import { forwards } from './forward';

  let { target, object }: TabProps = $props();
  let copied = $state('');

  const copy = (command: string) => navigator.clipboard.writeText(command).then(() => (copied = command));
</script>

<section class="card">
  <header>
    <h2>Port forward</h2>
    <span class="muted">
      Run a command on your machine. It forwards until you press Ctrl-C. kubectl takes the same words.
    </span>
  </header>
  <table aria-label="Ports">
    <thead><tr><th>Port</th><th>Command</th><th>Then connect to</th><td></td></tr></thead>
    <tbody>
      {#each forwards(target, object) as { port, name, localPort, command }}
        <tr>
          <td>{port ?? 'none declared'} <span class="muted">{name}</span></td>
          <td><code class="wrap">{command}</code></td>
          <td class="mono">localhost:{localPort}</td>
          <td class="number">
            <button onclick={() => copy(command)}>{copied === command ? 'Copied' : 'Copy'}</button>
          </td>
        </tr>
      {/each}
    </tbody>
  </table>
</section>
