require "json"
require "sidekiq"

class Work
  include Sidekiq::Worker

  def perform(name, seconds)
    note("start", name)
    finish = Time.now + seconds
    sleep 0.05 until Time.now >= finish || File.exist?("#{ENV["JOBS"]}/#{name}.go")
    note("end", name)
  end

  def note(what, name)
    File.write("#{ENV["JOBS"]}/log", "#{what} #{name} #{Time.now.to_f}\n", mode: "a")
  end
end

if $PROGRAM_NAME == __FILE__
  $stdout.sync = true
  puts
  $stdin.each_line do |line|
    job = JSON.parse(line)
    Work.set(queue: job["queue"]).perform_in(job["delay"], job["name"], job["seconds"])
    puts
  end
end
