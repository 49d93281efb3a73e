// The choice between light and dark. Without one, the system decides.

const THEME_KEY = 'trireme.theme';

let chosen = $state(localStorage.getItem(THEME_KEY) ?? '');
document.documentElement.dataset.theme = localStorage.getItem(THEME_KEY) ?? '';

export const theme = {
  get chosen() {
    return chosen;
  },
  set chosen(name: string) {
    document.documentElement.dataset.theme = chosen = name;
    localStorage.setItem(THEME_KEY, name);
  },
};
