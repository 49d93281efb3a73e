<!-- @component The shape of a tone, followed by an optional text in its colour. -->
<script lang="ts">
  import { TONE_SHAPES, type Tone } from './tone';

  let { tone, text = '' }: { tone: Tone; text?: string } = $props();
</script>

<span class={tone}><svg viewBox="0 0 16 16" aria-hidden="true"><path d={TONE_SHAPES[tone]} /></svg>{text}</span>

<style>
  span {
    color: var(--tone);
    white-space: nowrap;
  }

  svg {
    width: 1.1em;
    height: 1.1em;
    margin-right: 0.35em;
    vertical-align: -0.18em;
    fill: none;
    stroke: currentColor;
    stroke-width: 1.5;
    stroke-linecap: round;
    stroke-linejoin: round;
  }
</style>
