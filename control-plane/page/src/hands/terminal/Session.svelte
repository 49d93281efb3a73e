<!-- @component One command on a terminal. It starts when the component is mounted, and ends with it. -->
<script lang="ts">
  import { onMount } from 'svelte';
  import type { Target } from '../../api/objects';
  import { oncePerFrame } from '../../api/resume';
  import { Emulator } from './emulator';
  import { exec, type Ending, type Exec } from './exec';
  import { pasted, sequence } from './keys';
  import { painter } from './paint';

  interface Props {
    pod: Target;
    container: string;
    command: string[];
    ended: (ending: Ending) => void;
  }

  let { pod, container, command, ended }: Props = $props();
  let view: HTMLElement;
  let rows: HTMLElement;
  let cell: HTMLElement;
  let input: HTMLTextAreaElement;
  let session: Exec;
  const emulator = new Emulator(80, 24, (reply) => session.type(reply));

  onMount(() => {
    const paint = painter(rows);
    const show = oncePerFrame(() => {
      const isAtEnd = view.scrollHeight - view.scrollTop - view.clientHeight < cell.offsetHeight;
      paint(emulator);
      if (isAtEnd) view.scrollTop = view.scrollHeight;
    });
    const output = (text: string) => {
      emulator.write(text);
      show();
    };
    const fit = () => {
      const size = cell.getBoundingClientRect();
      const width = Math.max(2, Math.floor(view.clientWidth / size.width));
      const height = Math.max(2, Math.floor(view.clientHeight / size.height));
      emulator.screen.resize(width, height);
      session.resize(width, height);
      show();
    };
    session = exec(pod, container, command, { output, end: ended });
    const observer = new ResizeObserver(fit);
    observer.observe(view);
    input.focus();
    return () => {
      observer.disconnect();
      session.close();
    };
  });

  function type(text: string) {
    session.type(text);
    view.scrollTop = view.scrollHeight;
  }

  function pressed(event: KeyboardEvent) {
    const text = event.isComposing ? undefined : sequence(event, emulator.hasApplicationKeys);
    if (text === undefined) return;
    event.preventDefault();
    event.stopPropagation();
    type(text);
  }

  /** Sends typed text. An input method's text waits until it is complete. */
  function typed(event: Event) {
    if ((event as InputEvent).isComposing) return;
    type(input.value);
    input.value = '';
  }

  function paste(event: ClipboardEvent) {
    event.preventDefault();
    type(pasted(event.clipboardData?.getData('text') ?? '', emulator.bracketsPaste));
  }
</script>

<div class="terminal mono">
  <textarea
    class="unseen"
    aria-label="Terminal input"
    autocapitalize="off"
    spellcheck="false"
    bind:this={input}
    onkeydown={pressed}
    oninput={typed}
    oncompositionend={typed}
    onpaste={paste}></textarea>
  <span class="cell" bind:this={cell}></span>
  <!-- A click leads to the input. After a selection, the focus stays here, so that Ctrl+C copies. -->
  <!-- svelte-ignore a11y_no_noninteractive_tabindex, a11y_no_noninteractive_element_interactions -->
  <div
    class="view"
    role="log"
    aria-label="Terminal output"
    tabindex="0"
    bind:this={view}
    onmouseup={() => getSelection()?.isCollapsed && input.focus()}
  >
    <div bind:this={rows}></div>
  </div>
</div>

<style>
  .terminal {
    --ink: #e4e7ec;
    --paper: #0f1217;
    position: relative;
    padding: 10px 2px 10px 12px;
    background: var(--paper);
    color-scheme: dark;
    font-size: 13px;
    line-height: 17px;
  }

  .terminal:focus-within {
    outline: 2px solid var(--accent);
    outline-offset: -2px;
  }

  .cell {
    position: absolute;
    width: 1ch;
    height: 1lh;
  }

  .view {
    height: round(down, max(16rem, 100vh - 18rem), 1lh);
    overflow: hidden scroll;
    white-space: pre;
  }

  .view :global(span) {
    display: inline-block;
    height: 1lh;
    overflow: clip;
    vertical-align: top;
  }

  .view :global(.cursor) {
    box-shadow: inset 0 0 0 1px var(--ink);
  }

  textarea:focus ~ .view :global(.cursor) {
    background: var(--ink) !important;
    color: var(--paper) !important;
  }
</style>
