"""Ruby support, including open classes, mixins and blocks."""
