! Prints the codes of a wait before any commit, and after one that has failed.
program waits
  use iso_c_binding
  use outlive
  type(outlive_heap) :: heap
  integer :: before, after
  call heap%own('waits', size=2_c_size_t**20)
  call heap%own('waits', size=2_c_size_t**20, stat=before)
  if (before /= 2 .or. .not. c_associated(heap%handle)) stop 1
  call heap%wait(before)
  call heap%close()
  call heap%commit(after)
  call heap%wait(after)
  print '(i0, 1x, i0)', before, after
end program
