"""Vue, Svelte and Astro files: their scripts, and the code in their templates."""
