<!-- @component The servers with their role, health and lag. -->
<script lang="ts">
  import type { Server } from '../api/protocol';
  import { count } from '../format';
  import Mark from '../ui/Mark.svelte';
  import type { Tone } from '../ui/tone';

  const TONES: Partial<Record<Server['health'], Tone>> = { Healthy: 'good', CatchingUp: 'busy', Lagging: 'warn' };

  let { servers }: { servers: Server[] } = $props();
</script>

<section class="card">
  <header><h2>Servers</h2></header>
  <table aria-label="Servers">
    <thead>
      <tr><th>Server</th><th>Role</th><th>Health</th><th class="number">Lag</th><th class="number">Version</th></tr>
    </thead>
    <tbody>
      {#each servers as { name, address, role, health, message, lag, version }}
        <tr>
          <th scope="row" class="nowrap" title={address}>{name}</th>
          <td>
            {#if role === 'Leader'}<strong>{role}</strong>{:else}{role}{/if}
          </td>
          <td>
            <Mark tone={TONES[health] ?? 'bad'} text={health} />{#if message}<p class="muted wrap">{message}</p>{/if}
          </td>
          <td class="number">{lag === null ? '–' : count(lag, 'entry')}</td>
          <td class="number muted">{version}</td>
        </tr>
      {/each}
    </tbody>
  </table>
</section>
