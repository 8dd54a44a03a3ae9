! A job of one rank, which doubles its numbers each time that it runs.
program shards
  use, intrinsic :: iso_c_binding
  use outlive
  implicit none
  type(outlive_group) :: group
  integer(c_int), target :: numbers(3), last

  call group%join('g', outlive_peers(0, 1, c_funloc(all_gather)))
  numbers = [3, 2, 1]
  if (group%saved_ranks() > 0) call group%load([outlive_part(c_loc(numbers), c_sizeof(numbers))])
  numbers = 2*numbers
  call group%save(group%step() + 1, [outlive_part(c_loc(numbers), c_sizeof(numbers))])
  call group%read(0, 8_c_int64_t, outlive_part(c_loc(last), c_sizeof(last)))
  print '(i0, 2(1x, i0))', group%step(), group%size(0), last
  call group%close()

contains

  integer(c_int) function all_gather(user, own, gathered, bytes) bind(c)
    type(c_ptr), value :: user
    integer(c_size_t), value :: bytes
    integer(c_int8_t) :: own(bytes), gathered(bytes)
    gathered = own
    all_gather = 0
  end function
end program
