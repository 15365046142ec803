"""What the machines of each target run, when that changes, and how far their replacement has got."""
