"""The operations of Cortex, each made of a typed request, a typed response and one async function."""
