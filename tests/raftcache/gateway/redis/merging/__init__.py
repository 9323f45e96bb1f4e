"""Work that is merged for unlike callers has the same results as the separate calls."""
