"""What the releases promise to programs, compared with the product of today."""
