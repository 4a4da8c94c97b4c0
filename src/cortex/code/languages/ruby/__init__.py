"""Ruby, with open classes, mixins and blocks."""
