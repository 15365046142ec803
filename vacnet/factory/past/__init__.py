"""What a factory keeps to look back at: snapshots, the timeline, and recordings of gossip."""
