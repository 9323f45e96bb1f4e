"""The file formats of `export` and `import`: JSON Lines and CSV."""
