"""JavaScript and TypeScript support, including JSX."""
