"""Abstract evaluation of the intermediate representation: computing the possible values of each expression."""
