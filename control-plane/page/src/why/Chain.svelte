<!-- @component Steps from left to right, joined by arrows. The way is dashed after the step that stops it. -->
<script lang="ts" module>
  import type { Tone } from '../ui/tone';

  export interface Step {
    title: string;
    text: string;
    tone: Tone;
  }
</script>

<script lang="ts">
  import Mark from '../ui/Mark.svelte';

  let { label, steps }: { label: string; steps: Step[] } = $props();
</script>

<ol aria-label={label}>
  {#each steps as { title, text, tone }}
    <li class={tone}>
      <b><Mark {tone} text={title} /></b>
      <p class="wrap">{text}</p>
    </li>
  {/each}
</ol>

<style>
  ol {
    display: flex;
    flex-wrap: wrap;
    gap: 12px 32px;
    padding: var(--gap);
    list-style: none;
  }

  li {
    position: relative;
    flex: 1 1 9rem;
    padding: 10px 12px;
    border: 1px solid var(--line);
    border-radius: var(--radius);
  }

  li:is(.bad, .warn) {
    border-color: var(--tone);
    background: var(--tint);
  }

  li.idle {
    border: 1px dashed var(--line-strong);
  }

  li + li::before,
  li + li::after {
    position: absolute;
    top: 50%;
    content: '';
  }

  li + li::before {
    left: -29px;
    width: 24px;
    border-top: 1px solid var(--muted);
  }

  li + li::after {
    left: -12px;
    width: 6px;
    height: 6px;
    border: solid var(--muted);
    border-width: 1px 1px 0 0;
    transform: translateY(-3px) rotate(45deg);
  }

  li:is(.bad, .warn) + li::before {
    border-top-style: dashed;
  }

  b {
    font-weight: 600;
  }
</style>
