<!-- @component A text field with line numbers. Lines with problems are marked, and the list above leads to them. -->
<script lang="ts">
  import Notice from '../../ui/Notice.svelte';
  import type { Problem } from './yaml';

  interface Props {
    text: string;
    problems?: Problem[];
    readonly?: boolean;
  }

  let { text = $bindable(), problems = [], readonly = false }: Props = $props();
  let field: HTMLTextAreaElement;
  let frame: HTMLElement;
  const lines = $derived(text.split('\n'));
  const placed = $derived(problems.filter(({ line }) => line !== undefined));

  function jump(line: number) {
    const start = lines.slice(0, line).reduce((sum, one) => sum + one.length + 1, 0);
    field.focus({ preventScroll: true });
    field.setSelectionRange(start + Math.max(0, lines[line]?.search(/\S/)), start + (lines[line]?.length ?? 0));
    frame.scrollTop = (frame.scrollHeight * line) / lines.length - frame.clientHeight / 2;
  }

  // Only new problems move the cursor; typing does not.
  $effect(() => {
    const first = placed[0];
    if (first) queueMicrotask(() => jump(first.line!));
  });
</script>

{#if problems.length}
  <div class="body">
    <Notice>
      {#each problems as { message, line }}
        <div>
          {#if line !== undefined}<button class="quiet" onclick={() => jump(line)}>Line {line + 1}</button>{/if}
          {message}
        </div>
      {/each}
    </Notice>
  </div>
{/if}
<div class="frame" bind:this={frame}>
  <div class="sheet mono">
    {#each placed as { line }}<div class="marked" style:--line-number={line} aria-hidden="true">✕</div>{/each}
    <div class="numbers muted" aria-hidden="true">{lines.map((_, line) => line + 1).join('\n')}</div>
    <textarea
      bind:this={field}
      bind:value={text}
      aria-label="YAML"
      aria-invalid={problems.length > 0}
      rows={lines.length + 1}
      spellcheck="false"
      autocapitalize="off"
      {readonly}></textarea>
  </div>
</div>

<style>
  .frame {
    max-height: max(16rem, 100vh - 17rem);
    overflow-y: auto;
  }

  .frame:focus-within {
    outline: 2px solid var(--accent);
    outline-offset: -2px;
  }

  .sheet {
    position: relative;
    display: flex;
    margin: 8px 2px;
    line-height: 18px;
  }

  .numbers {
    z-index: 1;
    min-width: 8ch;
    padding: 0 2ch;
    text-align: right;
    white-space: pre;
    user-select: none;
  }

  textarea {
    z-index: 1;
    flex: 1;
    padding: 0;
    border: 0;
    outline: 0;
    background: none;
    line-height: inherit;
    white-space: pre;
    overflow: auto hidden;
    resize: none;
  }

  .marked {
    position: absolute;
    inset: calc(var(--line-number) * 18px) 0 auto;
    padding-left: 1ch;
    background: var(--bad-tint);
    color: var(--bad);
  }
</style>
