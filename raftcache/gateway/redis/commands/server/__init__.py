"""The commands about connections and the server. They do not touch keys."""
