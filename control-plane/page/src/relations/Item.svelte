<!-- @component One box of a map: a link to an object, a missing object, or a group that opens. -->
<script lang="ts">
  import type { MapItem } from '../api/protocol';
  import { number } from '../format';
  import { refHref } from '../routes';
  import HealthBar from '../ui/HealthBar.svelte';
  import Mark from '../ui/Mark.svelte';
  import Name from '../ui/Name.svelte';
  import { HEALTH_TONES } from '../ui/tone';
  import { nameOf, stateOf } from './items';

  let { item, isRoot, toggle }: { item: MapItem; isRoot: boolean; toggle: () => void } = $props();
  const health = $derived(stateOf(item));
</script>

{#snippet face(kind: string)}
  <span class="small muted">{kind}</span>
  <b><Name name={nameOf(item)} /></b>
  {#if health.text}<span class="small"><Mark {...health} /></span>{/if}
{/snippet}

<div class={['box', item.type, health.tone, { root: isRoot }]}>
  {#if item.type === 'object'}
    <a class="face" href={refHref(item, isRoot ? '' : 'relations')} title={item.name} aria-current={isRoot}>
      {@render face(item.kind)}
    </a>
  {:else if item.type === 'missing'}
    <div class="face" title={item.name}>{@render face(item.kind)}</div>
  {:else}
    <button class="face" aria-expanded={!!item.members} onclick={toggle}>
      {@render face(item.members ? '− Close' : '+ Open')}
      <HealthBar counts={item.health} />
    </button>
    {#if item.members}
      <ul>
        {#each item.members as member (member.id)}
          <li>
            <a href={refHref(member, member.health === 'trouble' ? 'why' : '')} title="{member.name}: {member.status}">
              <Mark tone={HEALTH_TONES[member.health]} /><Name name={member.name} /><span class="unseen">
                , {member.status}
              </span>
            </a>
          </li>
        {/each}
        {#if item.count > item.members.length}<li class="muted">
            and {number(item.count - item.members.length)} more
          </li>{/if}
      </ul>
    {/if}
  {/if}
</div>

<style>
  .box {
    position: relative;
    display: flex;
    flex-direction: column;
    height: 100%;
    border: 1px solid var(--line-strong);
    border-radius: 8px;
    background: var(--surface);
  }

  .box:hover {
    border-color: var(--accent);
  }

  .box.bad {
    border-color: var(--bad);
  }

  .box.root {
    border-color: var(--accent);
    box-shadow:
      0 0 0 1px var(--accent),
      0 0 0 5px var(--accent-tint);
  }

  .missing {
    border-style: dashed;
    background: var(--bad-tint);
  }

  .group {
    box-shadow:
      3px 3px 0 -1px var(--surface),
      3px 3px 0 var(--line-strong);
  }

  .face {
    display: grid;
    flex: none;
    grid-template-columns: minmax(0, 1fr);
    padding: 8px 10px;
    border: 0;
    background: none;
    color: inherit;
    text-align: left;
    text-decoration: none;
  }

  .small {
    overflow: hidden;
    font-size: var(--small);
    font-weight: 400;
    text-overflow: ellipsis;
  }

  b {
    font-weight: 600;
  }

  ul {
    padding: 4px 10px;
    overflow-y: auto;
    border-top: 1px solid var(--line);
    font-size: var(--small);
    line-height: 24px;
    list-style: none;
  }

  li a {
    position: relative;
    display: flex;
  }
</style>
