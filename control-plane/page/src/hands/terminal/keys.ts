// Translates keys and pasted text to what xterm sends. Pure.

export type Key = Pick<KeyboardEvent, 'key' | 'ctrlKey' | 'altKey' | 'shiftKey' | 'metaKey'>;

const SIMPLE: Record<string, string> = { Enter: '\r', Backspace: '\x7f', Tab: '\t', Escape: '\x1b' };
const LETTERS: Record<string, string> = {
  ...{ ArrowUp: 'A', ArrowDown: 'B', ArrowRight: 'C', ArrowLeft: 'D', End: 'F', Home: 'H' },
  ...{ F1: 'P', F2: 'Q', F3: 'R', F4: 'S' },
};
const NUMBERS: Record<string, number> = {
  ...{ Insert: 2, Delete: 3, PageUp: 5, PageDown: 6 },
  ...{ F5: 15, F6: 17, F7: 18, F8: 19, F9: 20, F10: 21, F11: 23, F12: 24 },
};

/** Returns the sequence of a key. Returns nothing for plain text, for copying and pasting, and for Shift+Tab, which moves the focus. */
export function sequence(
  { key, ctrlKey, altKey, shiftKey, metaKey }: Key,
  hasApplicationKeys: boolean,
): string | undefined {
  if (metaKey || (shiftKey && (key === 'Tab' || key === 'Insert'))) return undefined;
  const modifiers = 1 + Number(shiftKey) + 2 * Number(altKey) + 4 * Number(ctrlKey);
  const letter = LETTERS[key];
  if (letter && modifiers > 1) return `\x1b[1;${modifiers}${letter}`;
  if (letter) return `\x1b${hasApplicationKeys || letter >= 'P' ? 'O' : '['}${letter}`;
  if (NUMBERS[key]) return `\x1b[${NUMBERS[key]}${modifiers > 1 ? `;${modifiers}` : ''}~`;
  if (SIMPLE[key]) return (altKey ? '\x1b' : '') + SIMPLE[key];
  // Some keyboards type characters with Ctrl and Alt together.
  if (ctrlKey && !altKey && /^[ @-_a-z]$/.test(key) && !(shiftKey && /[a-z]/i.test(key))) {
    return String.fromCharCode(key.charCodeAt(0) & 0x1f);
  }
  return altKey && !ctrlKey && /^[a-z.]$/.test(key) ? `\x1b${key}` : undefined;
}

/** Returns pasted text without control characters. One of them could end the brackets, and run the rest as commands. */
export function pasted(text: string, isBracketed: boolean): string {
  const safe = text.replace(/\r?\n/g, '\r').replace(/[^\t\r -~\xa0-\uffff]/g, '');
  return isBracketed ? `\x1b[200~${safe}\x1b[201~` : safe;
}
