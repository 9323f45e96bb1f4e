"""The check of the lowest versions of the dependencies, which continuous integration runs."""
